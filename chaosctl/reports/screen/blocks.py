"""The blocks of a screen as plain data. All text is printable, but not yet escaped for HTML or Markdown."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from chaosctl.recording.files.verdict_document import Verdict

STRIP_CELLS = 48
"""It has many divisors, so that a run with few requests can have fewer, wider cells."""

DETAIL = "Detail"
"""The label of the notes that only a whole report shows."""

LOGGED = "Logged"
"""The label of the note that quotes the error of a program."""

PER_YEAR = "per year"


class Alert(NamedTuple):
    """What a person must do at once. It stands above the headline, and is never cut."""

    text: str
    command: str


class Headline(NamedTuple):
    """The first line, unless there is an `Alert`."""

    result: Verdict | None
    """Selects the sign and the colour. It follows the exit code, so an expected failure has PASS. None is an error."""
    label: str
    """Such as "PASS", "FAILED AS EXPECTED" or "FOUND A BUG"."""
    name: str
    subject: Sequence[str] = ()
    """What was tested, such as ("raft", "3 nodes", "simulated"). The last parts give way if the line is full."""


class GateLine(NamedTuple):
    """One condition of the verdict, or several checks that have passed, beside what was found."""

    result: Verdict | None
    """None for a line that only informs, and so has no sign."""
    name: str
    value: str = ""


class StripRow(NamedTuple):
    """One line of a strip."""

    kind: Literal["fault", "requests", "damage"]
    label: str
    cells: Sequence[float | None]
    """STRIP_CELLS values. For requests, each is the share that succeeded, and otherwise 1. None is an empty cell."""


class Strip(NamedTuple):
    """What happened over time, from 0 to `end_ns`."""

    end_ns: int
    rows: Sequence[StripRow]


class ValueTable(NamedTuple):
    """Values in columns. Each row is a name and then a cell for each heading, which may be empty."""

    headings: Sequence[str]
    rows: Sequence[Sequence[str]]
    meanings: Mapping[str, str] = {}
    """A few words on what a name stands for. They take the place of the empty cells before the last one of its row."""

    def with_columns(self, kept: slice) -> "ValueTable":
        return self._replace(headings=self.headings[kept], rows=[[name, *cells[kept]] for name, *cells in self.rows])


class MatrixLine(NamedTuple):
    """One harm of one design. It has a cell for each fault, which may be empty."""

    label: str
    cells: Sequence[str]
    per_year: str = ""
    sum_label: str = ""
    """What `per_year` counts, if that is not what `label` says."""


class MatrixRow(NamedTuple):
    """One design, with its verdict under each fault."""

    name: str
    results: Sequence[Verdict]
    lines: Sequence[MatrixLine]
    """The first one stands beside the name and the signs."""
    pages: Sequence[str]
    """For each fault, the link to the page of its run, if it has one."""

    @property
    def further_lines(self) -> list[MatrixLine]:
        """The lines below the first, without one that has only a sum of 0, for which a terminal has no room."""
        return [line for line in self.lines[1:] if any(line.cells) or line.per_year != "0"]


class MatrixFact(NamedTuple):
    """A value of a whole design, with a sign if the budget limits it."""

    text: str
    result: Verdict | None = None


class Matrix(NamedTuple):
    """Designs against faults."""

    caption: str
    """What the first line of each cell and the headings mean."""
    headings: Sequence[tuple[str, str]]
    """The name of each fault, and how often it strikes for how long."""
    rows: Sequence[MatrixRow]
    facts: Mapping[tuple[str, str], Sequence[MatrixFact]] = {}
    """The columns after the sums of a year, by the two parts of their headings. Each has a value for each row."""


class TrendRun(NamedTuple):
    """One run of `Trends`. `result` and `label` are those of its headline."""

    name: str
    when: str
    """Its start, which no other run of these trends shares."""
    result: Verdict | None
    label: str
    is_edited: bool
    is_new_commit: bool
    is_disturbed: bool


class TrendPoint(NamedTuple):
    """The value of one run. The real value lies between the last two, and a lower bound has no `at_most`."""

    text: str
    value: float
    at_least: float
    at_most: float | None


class TrendRow(NamedTuple):
    """One quantity. It has a point for each run, which is None if that run has not measured it."""

    name: str
    unit: str
    is_higher_better: bool
    limits: Sequence[float]
    points: Sequence[TrendPoint | None]


class Trends(NamedTuple):
    """What happened over many runs, the oldest first."""

    runs: Sequence[TrendRun]
    rows: Sequence[TrendRow]


class StepLine(NamedTuple):
    """One step of the evidence of a failure, or one change in the history of an experiment."""

    when: str
    """Its time, or its number if it has no real time."""
    text: str


class NoteLine(NamedTuple):
    """Something that the user could not know, after a label of one word."""

    label: str
    text: str


class NextCommand(NamedTuple):
    """What to run next, after a label of one word."""

    label: str
    text: str


@dataclass(frozen=True, kw_only=True)
class Screen:
    """The result of a command. A block without data is left out."""

    alerts: Sequence[Alert] = ()
    headline: Headline
    answer: str
    """At most two sentences: what happened to the data, and then to the clients."""
    gate: Sequence[GateLine] = ()
    strip: Strip | None = None
    trends: Trends | None = None
    table: ValueTable | None = None
    matrix: Matrix | None = None
    steps: Sequence[StepLine] = ()
    notes: Sequence[NoteLine] = ()
    """The most important first, because a terminal shows only three lines of them, except below a matrix."""
    commands: Sequence[NextCommand] = ()
    tells_origin: bool = False
    """Whether the answer also says where a failure first showed, for which it gets one more line."""

    @property
    def alert_text(self) -> str:
        """The alerts on one line, for a format that has no blocks. It is empty without any."""
        return " ".join(f"{text} `{command}`." for text, command in self.alerts)

    @property
    def main_notes(self) -> list[NoteLine]:
        """The notes without those that only a whole report shows."""
        return [note for note in self.notes if note.label != DETAIL]

    @property
    def next_steps(self) -> list[NextCommand]:
        """The commands. For an unknown verdict, the page that says what to do about it comes first."""
        page = NextCommand("Help", "docs/troubleshooting.md in chaosctl's repository")
        return [page, *self.commands] if self.headline.result is Verdict.UNKNOWN else [*self.commands]
