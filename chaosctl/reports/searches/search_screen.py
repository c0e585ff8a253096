"""What the screens of `sweep`, `explore`, `verify` and `shrink` share.

Each is a function of the search's document, and of its *folder*, which is RESULTS/EXPERIMENT. We look there for the
runs that the document names, and not at their recorded paths, because results may have been moved.
"""

from collections.abc import Iterable
from pathlib import Path

from chaosctl.recording.files.run_order import runs_of
from chaosctl.recording.files.search_documents import SweepDocument, VerifyDocument
from chaosctl.recording.files.stored_run import StoredRun, read_run
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import GateLine, Headline, NextCommand
from chaosctl.reports.wording.commands import DEFAULT_RESULTS
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import plural, printable, shell_argument


def headline_of_search(document: SweepDocument | VerifyDocument, passed: str, failed: str) -> Headline:
    result, label = search_label(document["exit_code"], document["expected"], passed, failed)
    return Headline(result, label, printable(document["experiment"]), list(map(printable, document["subject"])))


def search_label(exit_code: int, expected: str, passed: str, failed: str) -> tuple[Verdict | None, str]:
    """Return the verdict, which follows the exit code. `passed` and `failed` are its labels if a pass is expected."""
    if exit_code == ExitCode.PASSED and expected == Verdict.UNKNOWN:
        return Verdict.PASS, "UNKNOWN AS EXPECTED"
    expects_pass = expected == Verdict.PASS
    by_exit_code: dict[int, tuple[Verdict | None, str]] = {
        ExitCode.PASSED: (Verdict.PASS, passed if expects_pass else "FAILED AS EXPECTED"),
        ExitCode.REGRESSED: (Verdict.FAIL, failed if expects_pass else "NOT AS EXPECTED"),
        ExitCode.UNKNOWN: (Verdict.UNKNOWN, "UNKNOWN"),
        ExitCode.INTERRUPTED: (None, "INTERRUPTED"),
    }
    return by_exit_code.get(exit_code, (None, "RUN ERROR"))


def kept_run(folder: Path, recorded_path: str) -> StoredRun | None:
    """Return a run that a document names, or None if it has been deleted. Raises BadInput if it is damaged."""
    run = folder / Path(recorded_path).name
    return read_run(run) if run in runs_of(folder) else None


def report_command(folder: Path, *options: str) -> NextCommand:
    """Return the command that shows the newest search of an experiment."""
    name = folder.name if folder.parent == DEFAULT_RESULTS else folder
    return NextCommand("More", " ".join(["chaosctl report", *options, printable(shell_argument(name))]))


def experiment_command(label: str, document: SweepDocument, *words: object) -> NextCommand:
    """Return a command for the experiment of a search, with the same settings."""
    arguments = map(shell_argument, [*words, *document.get("arguments", ())])
    return NextCommand(label, printable(f"chaosctl {' '.join(arguments)}", limit=2000))


def counted(count: int, noun: str) -> str:
    return f"{count:,} {plural(count, noun)}"


def labelled(label: str, texts: Iterable[str]) -> list[GateLine]:
    """Return a line without a sign for each text that is not empty. Only the first one has the label."""
    return [GateLine(None, "" if number else label, printable(text)) for number, text in enumerate(filter(None, texts))]
