"""The fixture that opens the page of a run."""

import pytest

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.html import page


@pytest.fixture
def open_page(browser, tmp_path):
    """Return a function that opens a run's page from disk and returns the browser."""

    def load(run: StoredRun):
        file = tmp_path / "page.html"
        file.write_text(page.render(run), encoding="utf-8")
        browser.get_log("browser")  # Clears the log of earlier pages.
        browser.get(file.as_uri())
        return browser

    return load
