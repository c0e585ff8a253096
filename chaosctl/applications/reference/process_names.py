"""Which words in a row only name the process that wrote it?

A word such as the worker ID "w17" looks constant until a crash trial starts a new process. It then differs from the
reference runs, just as a value that the crash has harmed would. We tell the two apart by what further restarts do to
the word, and never by the name of its column (`execution/follow_up/later_runs.py` makes these runs):

                        warm-up          a restart    another restart
    a process name      w17  w17  w17    w42          w58  w58
    lasting harm        10   10   10     0            0    0
    growing harm        10   10   10     11           12   13

A `ProcessName` holds the position of the word and not its value, so it is true of every instance of the application.

Each entry of that table is a *reference run*: a request without a fault. Only the run after the first restart, with
"w42", is marked `begins_series`. So the last three runs form one *series*, although a restart lies between them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest

from chaosctl.applications.records.changes import Cell
from chaosctl.applications.records.trials import ReferenceRun
from chaosctl.applications.records.warm_up import ProcessName


class ProcessNames:
    """The names of the processes of one instance, and the cells in which they appear.

    Only these words are left out of the comparison. Any other value in the same column is still compared.
    """

    def __init__(self, names: Iterable[ProcessName], runs: Sequence[ReferenceRun]) -> None:
        self.words: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The names in the reference runs, by table and path."""
        self._positions: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
        for name in names:
            self._positions[name.table, name.path].add(name.position)
            for run in runs:
                if run.requests == [name.request]:
                    self.words[name.table, name.path] |= _words_by_position(run)[name]

    def is_renaming(self, table: str, path: str, old: Cell, new: Cell) -> bool:
        """Return whether an update only replaces the name of a process.

        The reference runs may lack such an update. There, the same process overwrites its own name, which changes
        nothing. The update shows only when a new process writes the row.
        """
        positions = self._positions.get((table, path))
        if not (positions and old and new):
            return False
        pairs = enumerate(zip_longest(str(old).split(), str(new).split()))
        return all(before == after or position in positions for position, (before, after) in pairs)


def proven_names(runs: Sequence[ReferenceRun]) -> Iterator[ProcessName]:
    """Yield the words that have changed with each of two restarts, and have stayed the same without one."""
    for request in {run.requests[0] for run in runs if run.begins_series}:
        own = [run for run in runs if run.requests == [request]]
        starts = [number for number, run in enumerate(own) if run.begins_series]
        words_by_run = list(map(_words_by_position, own))
        for start in starts:
            # The proof needs three runs in one series: `first` (w42), `second` (w58) and `repeated` (w58).
            if start + 2 >= len(own) or start + 1 in starts or start + 2 in starts:
                continue
            before_restarts = words_by_run[: starts[0]]
            first, second, repeated = words_by_run[start : start + 3]
            for name, usual in words_by_run[0].items():
                is_steady = all(run[name] == usual for run in before_restarts) and second[name] == repeated[name]
                is_new_each_time = _is_new_each_time(usual, first[name], second[name])
                if is_steady and is_new_each_time:
                    yield name


def written_words(old: Cell, new: Cell) -> list[str]:
    """Return the words of a cell that could be a name.

    If a number replaces another number, the only word is their difference. Otherwise a stock level could be taken for
    a name, because it also has a new value after each restart. Its difference stays the same.
    """
    if isinstance(old, float) and isinstance(new, float):
        return [f"{new - old:+.6f}"]
    return str(new).split() if isinstance(new, str | float) else []


def _is_new_each_time(usual: set[str], first: set[str], second: set[str]) -> bool:
    """Return whether the runs after the `first` and the `second` restart each wrote words, all of them new."""
    if not first or not second:
        return False
    return first.isdisjoint(usual) and second.isdisjoint(usual | first)


def _words_by_position(run: ReferenceRun) -> defaultdict[ProcessName, set[str]]:
    """Return the words that a run has written, by their place. Each key is only a candidate for a process name."""
    words = defaultdict(set)
    for change in run.changes:
        for path, (old, new) in change.cells.items():
            for position, word in enumerate(written_words(old, new)):
                words[ProcessName(run.requests[0], change.table, path, position)].add(word)
    return words
