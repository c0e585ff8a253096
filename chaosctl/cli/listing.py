"""`chaosctl list`: print an overview of the catalogue, all names of one kind, one name, or search results.

    chaosctl list                     the overview
    chaosctl list faults              one line for each name of the kind "faults"
    chaosctl list faults partition    the page of one name
    chaosctl list XA                  "XA" is not a kind, so this searches all kinds

The *catalogue* is everything that chaosctl has built in. `entries.py` describes its names, and `entry_text.py` formats
them. The overview needs neither, which keeps it fast.
"""

from collections.abc import Collection
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from chaosctl.analysis.checks import CHECKS
from chaosctl.analysis.metrics import METRICS
from chaosctl.cli.output import print_json, print_text
from chaosctl.cli.topics import TOPICS, Topic, experiments_for_term, stems_of, stems_that_find
from chaosctl.experiment import library
from chaosctl.experiment.suggestions import similar_name, unknown_name_text
from chaosctl.faults import FAULTS
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.workloads import WORKLOADS
from chaosctl.services.servers import SYSTEMS
from chaosctl.support import garbage_collector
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


SEARCHED_KINDS = (Kind.PATTERNS, Kind.FAULTS, Kind.CHECKS, Kind.METRICS, Kind.EXPERIMENTS)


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
    Kind.PATTERNS: OverviewLine(PATTERNS, "Built in: ", ("raft", "paxos", "two-phase-commit")),
    Kind.SYSTEMS: OverviewLine(SYSTEMS, "Real servers: ", ("etcd", "redis-sentinel")),
    Kind.FAULTS: OverviewLine(FAULTS, "", ("crash", "pause", "partition", "delay", "loss", "clock")),
    Kind.WORKLOADS: OverviewLine(WORKLOADS, "What clients do: ", ("key-value", "set", "counter")),
    Kind.CHECKS: OverviewLine(CHECKS, "What must hold: ", ("linearizable", "serializable")),
    Kind.METRICS: OverviewLine(METRICS, "What is measured: ", ("availability", "lost-writes")),
}


@garbage_collector.paused()  # Most of the work is imports, which make almost no garbage.
def list_(
    kind: Annotated[str | None, typer.Argument()] = None,
    name: Annotated[list[str] | None, typer.Argument()] = None,
    *,
    show_all: Annotated[
        bool, typer.Option("--all", help="For a pattern with crash steps: also show their recovery, and all triggers.")
    ] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Show experiments, patterns, systems, faults, trials, workloads, checks and metrics.

    KIND is one of these words. With NAME, chaosctl shows the details of one of them. Any other words, such as clock
    skew, XA or 脑裂, search the experiments, patterns, faults, checks and metrics.

    Example: chaosctl list faults partition
    """
    if kind is None and not as_json:
        typer.echo("\n".join(_overview()))
        return
    from chaosctl.cli.entries import brief_entries, catalogue_entries, find_entry  # noqa: PLC0415 - slow to import.
    from chaosctl.cli.entry_text import entry_lines, entry_page  # noqa: PLC0415 - as above.

    if kind is None:
        print_json({section.value: catalogue_entries(section) for section in Kind})
        return

    if kind not in list(Kind):
        phrase = " ".join([kind, *(name or ())])
        found = _search(phrase, {section.value: brief_entries(section) for section in SEARCHED_KINDS})
        if as_json:
            found = {section: catalogue_entries(section, [each.name for each in found[section]]) for section in found}
        sections = "\n\n".join(f"{section}:\n{entry_lines(entries)}" for section, entries in found.items())
        text = "\n".join([sections, *_recommendations(phrase)])
    else:
        found = {kind: [find_entry(kind, " ".join(name))] if name else catalogue_entries(kind)}
        text = entry_page(found[kind][0], show_all=show_all) if name else entry_lines(found[kind])

    if as_json:
        print_json(found)
    else:
        print_text(text)


def _search(phrase: str, catalogue: dict[str, list["Entry"]]) -> dict[str, list["Entry"]]:
    """Return by kind the entries for a term, and those that have all its words in any form. Raises BadInput if none."""
    kinds = [kind.value for kind in Kind]
    if f"{phrase}s" in kinds:  # Many descriptions have the word "fault", but the user wants the list of faults.
        raise BadInput(unknown_name_text("kind", phrase, kinds))
    named = experiments_for_term(phrase)
    stems = stems_of(phrase) if phrase.isascii() or not named else set()  # Such as "base" of "BASE理论".
    found: dict[str, list[Entry]] = {}
    for kind, entries in catalogue.items():
        for entry in entries:
            roles = load_pattern(entry.name).roles if kind == Kind.PATTERNS else ()
            text = " ".join([entry.text, *roles])
            if entry.name in named or (stems and stems <= stems_that_find(entry.name, text)):
                found.setdefault(kind, []).append(entry)
    if not found:
        terms = [topic.term for topic in TOPICS]
        closest = similar_name(phrase, [*kinds, *terms, *PATTERNS, *SYSTEMS, *FAULTS, *CHECKS])
        hint = f'Did you mean "{closest}"?' if closest else f"You can list {', '.join(kinds)}."
        raise BadInput(f'Nothing mentions "{phrase}". {hint}')
    return found


def _recommendations(phrase: str) -> list[str]:
    """Return lines with the commands of the topics whose term or command has all words of a phrase."""
    stems = stems_of(phrase)
    topics = [topic for topic in TOPICS if stems <= stems_of(f"{topic.term} {topic.synonym} {topic.command}")]
    return ["", "Start with:", *map(_topic_row, topics)] if stems and topics else []


def _overview() -> list[str]:
    """Return the lines of the overview: a count and some examples per kind."""
    return [
        _overview_row(Kind.EXPERIMENTS, library.built_in_names(), "Start with a topic:"),
        *map(_topic_row, TOPICS),
        *(_overview_row(kind, line.names, line.text()) for kind, line in OVERVIEW.items()),
        "More:  chaosctl list patterns   chaosctl list faults crash   chaosctl list XA",
    ]


def _topic_row(topic: Topic) -> str:
    return f"  {topic.term:<22}chaosctl {topic.command}"


def _overview_row(kind: Kind, names: Collection[str], text: str) -> str:
    return f"{kind.value:<12} {len(names):<3}  {text}"
