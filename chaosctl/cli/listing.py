"""`chaosctl list`: print an overview of the catalogue, all names of one kind, one name, or search results.

    chaosctl list                     the overview
    chaosctl list faults              one line for each name of the kind "faults"
    chaosctl list faults partition    the page of one name
    chaosctl list XA                  "XA" is not a kind, so this searches the experiments

The *catalogue* is everything that chaosctl has built in. `entries.py` describes its names, and `entry_text.py` formats
them. The overview needs neither, which keeps it fast.
"""

import re
from collections.abc import Collection
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from chaosctl.analysis.checks import CHECKS
from chaosctl.analysis.metrics import METRICS
from chaosctl.cli.output import print_json
from chaosctl.cli.topics import TOPICS, Topic, experiments_for_term
from chaosctl.experiment import library
from chaosctl.experiment.suggestions import nearest_name, unknown_name_text
from chaosctl.faults import FAULTS
from chaosctl.patterns import PATTERNS
from chaosctl.runner.workloads import WORKLOADS
from chaosctl.services.servers import SYSTEMS
from chaosctl.support.errors import BadInput

if TYPE_CHECKING:
    from chaosctl.cli.entries import Entry


class Kind(StrEnum):
    """A section of the catalogue."""

    EXPERIMENTS = "experiments"
    PATTERNS = "patterns"
    SYSTEMS = "systems"
    FAULTS = "faults"
    TRIALS = "trials"
    WORKLOADS = "workloads"
    CHECKS = "checks"
    METRICS = "metrics"


class OverviewLine(NamedTuple):
    """What the overview shows of one kind: the number of its names, an introduction and a few examples."""

    names: Collection[str]
    introduction: str
    examples: tuple[str, ...]

    def text(self) -> str:
        text = self.introduction + ", ".join(self.examples)
        other_count = len(self.names) - len(self.examples)
        return f"{text}, and {other_count} more" if other_count else text


OVERVIEW = {
    Kind.PATTERNS: OverviewLine(PATTERNS, "Built-in systems: ", ("raft", "paxos", "two-phase-commit")),
    Kind.SYSTEMS: OverviewLine(SYSTEMS, "Real ones: ", ("etcd", "redis-sentinel")),
    Kind.FAULTS: OverviewLine(FAULTS, "", ("crash", "pause", "partition", "delay", "loss", "clock")),
    Kind.WORKLOADS: OverviewLine(WORKLOADS, "What clients do: ", ("key-value", "set", "counter")),
    Kind.CHECKS: OverviewLine(CHECKS, "What must be true: ", ("linearizable", "serializable")),
    Kind.METRICS: OverviewLine(METRICS, "What is measured: ", ("availability", "lost-writes")),
}


def list_(
    kind: Annotated[str | None, typer.Argument()] = None,
    name: Annotated[list[str] | None, typer.Argument()] = None,
    *,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Show experiments, patterns, systems, faults, trials, workloads, checks and metrics.

    KIND is one of these words. With NAME, chaosctl shows all about one of them. Any other word, such as XA or
    脑裂, searches the experiments.

    Example: chaosctl list faults partition
    """
    if kind is None and not as_json:
        typer.echo("\n".join(_overview()))
        return
    from chaosctl.cli.entries import catalogue_entries, find_entry  # noqa: PLC0415 - slow, and not needed for the overview.
    from chaosctl.cli.entry_text import entry_lines, entry_page  # noqa: PLC0415 - as above.

    if kind is None:
        print_json({section.value: catalogue_entries(section) for section in Kind})
        return

    words = name or []
    if kind not in list(Kind):
        phrase = " ".join([kind, *words])
        kind = Kind.EXPERIMENTS.value
        entries = _search_experiments(phrase, catalogue_entries(kind))
        text = "\n".join([entry_lines(entries), *_recommendations(phrase)])
    elif words:
        entry = find_entry(kind, " ".join(words))
        entries = [entry]
        text = entry_page(entry)
    else:
        entries = catalogue_entries(kind)
        text = entry_lines(entries)

    if as_json:
        print_json({kind: entries})
    else:
        typer.echo(text)


def _search_experiments(phrase: str, experiments: list["Entry"]) -> list["Entry"]:
    """Return the experiments for a term, or whose name or text has these whole words. Raises BadInput if none."""
    kinds = [kind.value for kind in Kind]
    if f"{phrase}s" in kinds:  # Many descriptions have the word "fault", but the user wants the list of faults.
        raise BadInput(unknown_name_text("kind", phrase, kinds))
    named = experiments_for_term(phrase)
    words = _padded_words(phrase)  # Only Latin letters and digits, such as "base" of "BASE理论".
    searches_text = bool(words.strip()) and (phrase.isascii() or not named)
    matches = [
        entry
        for entry in experiments
        if entry.name in named or (searches_text and words in _padded_words(f"{entry.name} {entry.text}"))
    ]
    if not matches:
        closest = nearest_name(phrase, [*kinds, *(topic.term for topic in TOPICS)])
        hint = f'Did you mean "{closest}"?' if closest else f"You can list {', '.join(kinds)}."
        raise BadInput(f'No experiment mentions "{phrase}". {hint}')
    return matches


def _recommendations(phrase: str) -> list[str]:
    """Return lines with the commands of the topics whose term or command has all words of a phrase."""
    words = set(_padded_words(phrase).split())
    topics = [topic for topic in TOPICS if words <= set(_padded_words(f"{topic.term} {topic.command}").split())]
    return ["", "Start with:", *map(_topic_row, topics)] if words and topics else []


def _padded_words(text: str) -> str:
    """Return the words in lower case, each between spaces, so that "CAP" does not match "capacity"."""
    return " ".join(["", *re.findall(r"\w+", text.casefold(), re.ASCII), ""])


def _overview() -> list[str]:
    """Return the lines of the overview: a count and some examples per kind."""
    return [
        _overview_row(Kind.EXPERIMENTS, library.experiment_names(), "Start with a topic:"),
        *map(_topic_row, TOPICS),
        *(_overview_row(kind, line.names, line.text()) for kind, line in OVERVIEW.items()),
        "More:  chaosctl list patterns   chaosctl list faults crash   chaosctl list XA",
    ]


def _topic_row(topic: Topic) -> str:
    return f"  {topic.term:<21}chaosctl {topic.command}"


def _overview_row(kind: Kind, names: Collection[str], text: str) -> str:
    return f"{kind.value:<12} {len(names):<3}  {text}"
