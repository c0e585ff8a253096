"""Update the tables and command outputs in the documentation by running the commands that the pages show.

    python scripts/write_tables.py              # everything: a few minutes
    python scripts/write_tables.py --outputs    # leave out tables, answers and reviews, which need many runs each
    python scripts/write_tables.py failover     # only where the command or the page's path contains this word

A table belongs to the command above it. Its rows are listed in the page, each with a label and where its values are:
`label | metric/phase/slice`. The command names each metric with `--metric`, so that a reader sees the same.
A cell is the median of the seeds. If the place ends in `/spread`, it is their lowest and highest value.
An answer is a paragraph above a command, with values in its sentences. Each is bold, and a comment after it names its
column and its place: `**0.3 s**<!--2:downtime/all-->`, or `**pass**<!--1:verdict-->`.
A table of crashes is the short version of "what if it crashes here?" in `chaosctl list patterns NAME`.
An output is a `console` block that begins with `$ chaosctl ...`. The command runs beside `examples/` and the files
that its page asks the reader to save. `chaosctl report` reports the `chaosctl run` above it. A block whose first line
is "..." keeps only one paragraph of the output: the one that begins with its second line, such as "sequence".
The time in the name of a result's folder is written as TIME.
Tests fail if a page is out of date, or if a sentence of the guide no longer follows from its table
(tests/cli/test_results.py).
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import groupby, takewhile
from operator import itemgetter
from pathlib import Path
from typing import Any

from chaosctl.experiment.library import REVIEW_FOLDER
from chaosctl.recording.files.search_documents import label_text
from chaosctl.reports.wording.numbers import TIMED_OUT, at_least_text, bounds_text, quantity_text

ROOT = Path(__file__).parents[1]
MORE_TABLES = ROOT / "tests" / "cli" / "more_tables.md"
PAGES = (*sorted(ROOT.glob("README*.md")), *sorted((ROOT / "docs").rglob("*.md")), MORE_TABLES)
COLUMNS = "100"
SPREAD = "/spread"
OMISSION = "..."
TIME_IN_FOLDER = re.compile(r"\d{4}-\d\d-\d\dT\d{6}Z")

TABLE = re.compile(
    r"^    (?P<command>chaosctl compare .+)\n\n"
    r"<!-- table\n(?P<rows>(?:.+\|.+\n)+)-->\n(?P<written>(?:\|.*\n)*)(?=<!-- end -->$)",
    re.MULTILINE,
)
CRASHES = re.compile(
    r"^    (?P<command>chaosctl list patterns .+)\n\n<!-- crashes -->\n(?P<written>(?:\|.*\n)*)(?=<!-- end -->$)",
    re.MULTILINE,
)
CONSOLE = re.compile(r"^```console\n\$ (?P<command>chaosctl .+)\n(?P<written>(?:(?!```).*\n)*)(?=```$)", re.MULTILINE)
VALUE = re.compile(r"\*\*[^*]+\*\*(?P<comment><!--(?P<column>\d+):(?P<place>\S+?)-->)")
ANSWER = re.compile(
    r"(?<=\n\n)(?P<written>(?:.+\n)*?.*\*\*<!--.*\n(?:.+\n)*)(?=\n    (?P<command>chaosctl compare .+?)(?: +#.*)?$)",
    re.MULTILINE,
)
BLOCKS = (TABLE, CRASHES, CONSOLE, ANSWER)
RUN = re.compile(r"^(?:    |\$ )(chaosctl run .+)", re.MULTILINE)
FILE_TO_SAVE = re.compile(r"(?:Save it as|保存为) `(.+?)`.\n\n```\w+\n(.*?)```", re.DOTALL)
"""The name and the content of a file that a page asks its reader to create."""
NAMED_FILE = re.compile(r"```(?:python|toml)\n# (\w+\.\w+)\n(.*?)```", re.DOTALL)
"""The same for a block of code whose first comment is the name."""


@dataclass(frozen=True)
class Shown:
    """A generated block of a page: a table of a command's metrics, an answer with some of them, or its output."""

    page: Path
    command: str
    written: tuple[str, ...]
    rows: tuple[tuple[str, str], ...]
    """The (label, "metric/phase/slice") of each table row. Empty for an output."""
    block: re.Pattern[str]
    """Which of BLOCKS it is."""
    reported_run: str
    """The command whose run a `chaosctl report` shows. Empty for any other command."""

    @property
    def is_review(self) -> bool:
        """Whether it is the table of a built-in design review, which takes many runs, and no file of its page."""
        return self.command.startswith(f"chaosctl compare {REVIEW_FOLDER}/")

    def today(self) -> list[str]:
        """Run the command, and return the lines that the page should have."""
        if self.rows:
            return _table(json.loads(_output(f"{self.command} --json")), self.rows)
        if self.block is ANSWER:
            document = json.loads(_output(f"{self.command} --json"))
            return [VALUE.sub(partial(_current_value, document), line) for line in self.written]
        if self.block is CRASHES:
            (pattern,) = json.loads(_output(f"{self.command} --json"))["patterns"]
            return _crash_table(pattern["crashes"]["rows"])
        output = _output(self.command, None if self.is_review else self.page, after=self.reported_run)
        lines = [line.rstrip() for line in TIME_IN_FOLDER.sub("TIME", output).splitlines()]
        if self.written[:1] == (OMISSION,):
            return [OMISSION, *takewhile(bool, lines[lines.index(self.written[1]) :])]
        return lines


def shown(page: Path) -> list[Shown]:
    """Return the tables and outputs of a page, in its order."""
    text = page.read_text(encoding="utf-8")
    matches: list[re.Match[str]] = []
    for block in BLOCKS:
        matches += block.finditer(text)
    matches.sort(key=lambda match: match.start())
    return [_shown(page, match) for match in matches]


def _shown(page: Path, match: re.Match[str]) -> Shown:
    rows = match["rows"].splitlines() if "rows" in match.re.groupindex else []
    labels = (tuple(part.strip() for part in row.rsplit("|", 1)) for row in rows)
    written = tuple(match["written"].splitlines())
    command = match["command"]
    reported_run = RUN.findall(match.string, 0, match.start())[-1] if command.startswith("chaosctl report") else ""
    return Shown(page, command, written, tuple(labels), match.re, reported_run)  # type: ignore[arg-type]


def arguments(command: str) -> list[str]:
    """Return the arguments of a `chaosctl` command, expanded by a shell in the project's folder."""
    words = ["bash", "-c", f"printf '%s\\0' {command.removeprefix('chaosctl ')}"]
    return subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True).stdout.split("\0")[:-1]


def save_files(page: Path, folder: Path) -> None:
    """Create the files that a page asks its reader to save."""
    text = page.read_text("utf-8")
    for name, content in [*FILE_TO_SAVE.findall(text), *NAMED_FILE.findall(text)]:
        (folder / name).write_text(content, "utf-8")


@cache  # The Chinese page has the same tables.
def _output(command: str, with_files_of: Path | None = None, after: str = "") -> str:
    with tempfile.TemporaryDirectory() as folder:
        if with_files_of:
            save_files(with_files_of, Path(folder))
            Path(folder, "examples").symlink_to(ROOT / "examples")
        if after:
            _run(after, folder)
        return _run(command, folder)


def _run(command: str, folder: str) -> str:
    words = [sys.executable, "-m", "chaosctl", *arguments(command)]
    environment = {"COLUMNS": COLUMNS, "PYTHONUTF8": "1"}
    result = subprocess.run(words, cwd=folder, env=environment, check=False, capture_output=True, text=True)
    if not result.stdout:
        raise SystemExit(f"{command}: {result.stderr}")
    return result.stdout


def _table(document: dict[str, Any], rows: Sequence[tuple[str, str]]) -> list[str]:
    columns = document["columns"]
    lines = [["", *(label_text(column["label"], ", ") for column in columns)], ["---", *["---:"] * len(columns)]]
    lines.append(["verdict", *map(_verdict, columns)])
    metrics = _metrics_by_place(document)
    for label, place in rows:
        metric = metrics.get(place.removesuffix(SPREAD), {"values": [None] * len(columns), "unit": ""})
        statistics = ("min", "max") if place.endswith(SPREAD) else ("median",)
        lines.append([label, *(_cell(value, statistics, metric["unit"]) for value in metric["values"])])
    return [f"| {' | '.join(line)} |" for line in lines]


def _metrics_by_place(document: dict[str, Any]) -> dict[str, Any]:
    return {"/".join((entry["metric"], entry["phase"], *entry["slice"])): entry for entry in document["metrics"]}


def _current_value(document: dict[str, Any], value: re.Match[str]) -> str:
    """Return a VALUE of an answer as this comparison has it."""
    column = int(value["column"]) - 1
    if value["place"] == "verdict":
        text = _verdict(document["columns"][column])
    else:
        metric = _metrics_by_place(document)[value["place"]]
        text = _cell(metric["values"][column], ("median",), metric["unit"])
    return f"**{text}**{value['comment']}"


def _crash_table(rows: Sequence[dict[str, Any]]) -> list[str]:
    """Return the steps of each actor, with one line for adjacent steps that have the same outcome."""
    lines = [["who crashes", "after", "and before", "outcome", "the client sees"], ["---"] * 5]
    for actor in dict.fromkeys(map(itemgetter("actor"), rows)):
        own_rows = [row for row in rows if row["actor"] == actor]
        for outcome, group in groupby(own_rows, _crash_outcome):
            steps = list(group)
            responses = dict.fromkeys(step["client"] for step in steps)
            lines.append([actor, steps[0]["after"], steps[-1]["before"] or "-", outcome, " or ".join(responses)])
    return [f"| {' | '.join(line)} |" for line in lines]


def _crash_outcome(row: dict[str, Any]) -> str:
    return f"{row['outcome']}; others block until the restart" if row["blocked"] else row["outcome"]


def _verdict(column: dict[str, Any]) -> str:
    seeds = sum(column["verdicts"].values())
    return ", ".join(
        verdict if number == seeds else f"{verdict} {number} of {seeds}"
        for verdict, number in column["verdicts"].items()
    )


def _cell(value: dict[str, Any] | None, statistics: Sequence[str], unit: str) -> str:
    if value is None:
        return "-"
    if value["timed_out"]:
        return TIMED_OUT
    if value["upper_bound"] and not value["at_least"] and (statistics == ("median",) or not value[statistics[-1]]):
        return bounds_text((value["lower_bound"], value["upper_bound"]), unit)
    write_number = at_least_text if value["at_least"] else quantity_text
    return " .. ".join(dict.fromkeys(write_number(value[name], unit) for name in statistics))


def write(page: Path, word: str, *, only_outputs: bool) -> None:
    """Regenerate the blocks whose command or page has `word` in its name, and save the page after each."""
    for entry in shown(page):
        is_selected = word in entry.command or word in str(page.relative_to(ROOT))
        if is_selected and not (only_outputs and (entry.block in (TABLE, ANSWER) or entry.is_review)):
            print(entry.command, file=sys.stderr, flush=True)
            replace = _replacement(entry, entry.today())
            text = page.read_text(encoding="utf-8")
            for block in BLOCKS:
                text = block.sub(replace, text)
            page.write_text(text, encoding="utf-8")


def _replacement(entry: Shown, lines: Sequence[str]) -> Callable[[re.Match[str]], str]:
    def replace(match: re.Match[str]) -> str:
        if _shown(entry.page, match) != entry:
            return match[0]
        start = match.start("written") - match.start()
        return match[0][:start] + "".join(f"{line}\n" for line in lines)

    return replace


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("word", nargs="?", default="")
    parser.add_argument("--outputs", action="store_true")
    options = parser.parse_args()
    for page in PAGES:
        write(page, options.word, only_outputs=options.outputs)
