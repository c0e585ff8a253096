import pytest

from tests.reports.conftest import browser

__all__ = ["browser"]


@pytest.fixture
def no_errors_in_the_console(browser):
    browser.get_log("browser")
    yield
    errors = [entry for entry in browser.get_log("browser") if entry["source"] != "network"]
    browser.get("about:blank")
    assert not errors
