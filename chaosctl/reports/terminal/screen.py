"""One line for each of several runs."""

from rich.text import Text

from chaosctl.recording.files.origin import distinct_name
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal import parts
from chaosctl.reports.wording.symbols import Symbols


def one_line(run: StoredRun, symbols: Symbols) -> Text:
    """Return the verdict of a run with its answers, or its regression if that is all that is wrong."""
    summary = summary_of(run)
    if (baseline := run.unmet_baseline) and summary.is_expected:
        return Text(baseline_text.verdict_line(baseline, symbols), style=parts.VERDICT_STYLES[baseline.verdict])
    return parts.headline(summary, symbols, distinct_name(summary.name, run.folder)).append(f"  {summary.answers}")
