"""Isolation levels, tested with planted anomalies, stores of known levels, and brute force.

`txn_stores.py` has the stores, and its `parse_history` explains the notation. In "0: +x1; 1: x[]", process 0
appends 1 to list x, and then process 1 reads x as empty. Anomalies have Adya's names, such as G1c:
`chaosctl/analysis/checks/isolation/levels.py` defines them.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import combinations, permutations
from math import inf
from random import Random
from typing import NamedTuple

import pytest

from chaosctl.analysis.checks.isolation.levels import LEVELS, MEANINGS, SUFFIXES
from chaosctl.analysis.findings.result import CheckResult
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from tests.analysis.checks.planted import PLANTED_ANOMALIES
from tests.analysis.checks.txn_stores import (
    ReadCommittedStore,
    SerialStore,
    SnapshotStore,
    parse_history,
    random_history,
)

# The levels that the stores `ReadCommittedStore` and `SnapshotStore` provide.
READ_COMMITTED = ["read-uncommitted", "read-committed", "strong-session-read-uncommitted"]
SNAPSHOT = [
    *READ_COMMITTED,
    "strong-session-read-committed",
    "snapshot-isolation",
    "strong-session-snapshot-isolation",
    "strong-snapshot-isolation",
]


def check_level(text: str, level: str) -> CheckResult:
    return judge_check(level, parse_history(text))


WEAKER_LEVELS = {
    "read-committed": ("read-uncommitted",),
    "repeatable-read": ("read-committed",),
    "snapshot-isolation": ("read-committed",),
    "serializable": ("repeatable-read", "snapshot-isolation"),
    "strong-session-read-uncommitted": ("read-uncommitted",),
    "strong-session-read-committed": ("strong-session-read-uncommitted", "read-committed"),
    "strong-session-snapshot-isolation": ("strong-session-read-committed", "snapshot-isolation"),
    "strong-session-serializable": ("strong-session-snapshot-isolation", "serializable"),
    "strong-read-uncommitted": ("strong-session-read-uncommitted",),
    "strong-read-committed": ("strong-read-uncommitted", "strong-session-read-committed"),
    "strong-snapshot-isolation": ("strong-session-snapshot-isolation", "strong-read-committed"),
    "strict-serializable": ("strong-session-serializable", "strong-snapshot-isolation"),
}
"""For each level, the next weaker ones that it implies."""


@pytest.mark.rows(quick=37)
@pytest.mark.parametrize(("anomaly", "weakest", "text"), PLANTED_ANOMALIES)
def test_the_weakest_forbidding_level_names_the_anomaly(anomaly: str, weakest: str, text: str) -> None:
    result = check_level(text, weakest)
    assert (result.result, anomaly in result.counts) == ("fail", True), result
    assert anomaly in result.why
    assert check_level(text, "strict-serializable").result == "fail"
    allowing_level = {
        "read-committed": "read-uncommitted",
        "snapshot-isolation": "read-committed",
        "serializable": "snapshot-isolation",
        "strong-session-read-uncommitted": "read-uncommitted",
        "strong-session-read-committed": "read-committed",
        "strong-session-serializable": "serializable",
        "strict-serializable": "strong-session-serializable",
    }
    if weakest in allowing_level:
        assert check_level(text, allowing_level[weakest]).result != "fail"


@pytest.mark.parametrize(
    ("anomaly", "text"), [(name, text) for name, _weakest, text in PLANTED_ANOMALIES if name.endswith("-realtime")]
)
def test_the_weak_levels_of_real_time_forbid_only_cycles_without_a_missed_write(anomaly: str, text: str) -> None:
    assert (check_level(text, "strong-read-uncommitted").result == "fail") == (anomaly == "G0-realtime")
    is_forbidden = anomaly in ("G0-realtime", "G1c-realtime")
    assert (check_level(text, "strong-read-committed").result == "fail") == is_forbidden


def test_every_anomaly_has_a_planted_history() -> None:
    # Each kind of cycle has variants that need the order of a process, or of real time.
    cycles = {name for name in MEANINGS if name.startswith(("G0", "G1c", "G-", "G2"))} - {"G-SI"}
    variants = {cycle + suffix for cycle in cycles for suffix in SUFFIXES.values()}
    anomalies = set(MEANINGS) | variants

    in_lists = {anomaly for anomaly, _weakest, text in PLANTED_ANOMALIES if "=" not in text}
    in_registers = {anomaly for anomaly, _weakest, text in PLANTED_ANOMALIES if "=" in text}
    assert in_lists == anomalies
    assert in_registers == anomalies - {"dirty-update", "incompatible-order", "duplicate-elements"}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("anomaly", "weakest", "text"), PLANTED_ANOMALIES)
def test_stronger_levels_fail_too(anomaly: str, weakest: str, text: str) -> None:
    failed = {level for level in LEVELS if check_level(text, level).result == "fail"}
    assert weakest in failed, anomaly
    assert all(level in failed for level in LEVELS if failed.intersection(WEAKER_LEVELS.get(level, ())))


@pytest.mark.parametrize("anomaly", ["G2-item", "G-single", "lost-update"])
def test_repeatable_read_forbids_item_anomalies(anomaly: str) -> None:
    texts = {
        "G2-item": "0: x[] +y1 | 1: y[] +x1; 2: x[1] y[1]",
        "G-single": "0: +x1 +y1 | 1: x[1] y[]; 2: x[1] y[1]",
        "lost-update": "0: x[] +x1 | 1: x[] +x2",
    }
    assert check_level(texts[anomaly], "repeatable-read").result == "fail"


@pytest.mark.parametrize("text", ["0 info: +x1; 1: x[1]", "0 info: +x1; 1: x[]", "0 info: x:=1; 1: x=1"])
def test_a_transaction_without_an_answer_may_have_happened_or_not(text: str) -> None:
    assert check_level(f"{text}; 2: +z1; 3: z[1]" if "[" in text else text, "strict-serializable").result == "pass"


def test_saturation_finds_a_derived_cycle():
    text = "0: x:=1 y:=1 | 1: x:=2 y:=2 | 2: x=1 z:=1 | 3: z=1 y=2 | 4: x=2 w:=1 | 5: w=1 y=1"
    result = check_level(text, "serializable")
    assert result.result == "fail"
    assert any("before operation" in item.text or "after that was written" in item.text for item in result.evidence)


def test_a_long_fork_of_registers_is_no_snapshot_isolation() -> None:
    text = "0: x:=1 y:=1 | 1: x:=2 | 2: y:=2 | 3: x=2 y=1 | 4: x=1 y=2"
    assert check_level(text, "snapshot-isolation").counts == {"G-nonadjacent": 1}
    assert check_level(text, "read-committed").result == "pass"


def test_an_observed_indeterminate_transaction_is_committed() -> None:
    assert check_level("0 info: +x1 +y1; 1: x[1] y[]", "serializable").counts == {"G-single": 1}


@pytest.mark.parametrize(
    "text", ["0: +x1; 1: +y1", "0: x[]; 1: y[] +z1", "0: x:=1; 1: x:=2", "0: x:=1; 1: y=null y:=1", "0 fail: +x1"]
)
def test_independent_transactions_are_unknown(text: str) -> None:
    assert check_level(text, "strict-serializable").result == "unknown"


@pytest.mark.parametrize("text", ["0: +x1; 1: +x1", "0: x:=1; 1: x:=1", "0: +x1 y:=1", "0: x=1; 1: +x2"])
def test_an_invalid_history_is_unknown(text: str) -> None:
    assert check_level(text, "serializable").result == "unknown"


@pytest.mark.rows(ci={"seed": [0, 1]})
@pytest.mark.thorough
@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
@pytest.mark.parametrize("seed", range(6))
def test_a_serial_store_has_no_anomaly(workload: str, seed: int) -> None:
    recording = random_history(SerialStore(), workload, Random(seed), count=300, unanswered=0.1)
    for level in LEVELS:
        assert judge_check(level, recording).result == "pass"


@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
@pytest.mark.parametrize(("store", "levels"), [(SnapshotStore, SNAPSHOT), (ReadCommittedStore, READ_COMMITTED)])
@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("seed", range(6))
def test_a_weak_store_passes_its_levels_and_fails_serializable(
    workload: str, store: type[SerialStore], levels: list[str], seed: int
) -> None:
    recording = random_history(store(), workload, Random(seed), count=400, unanswered=0.05, keys=3)
    for level in levels:
        result = judge_check(level, recording)
        assert result.result == "pass", result
    if workload == "list-append" or store is ReadCommittedStore:
        assert judge_check("serializable", recording).result == "fail"


def test_the_example_of_elles_paper_is_read_skew() -> None:
    text = "0: +x1 +x3 +x4 +y2 +y3 +y4 +y5 +z1 +z2; 1: +y8 x[1,3,4]; 2: +z4 y[2,3,4,5,8] z[1,2,4] x[1,3,4]"
    result = check_level(f"{text}; 3: +w10 x[1,3,4] y[2,3,4,5] +z3", "serializable")
    assert result.counts == {"G-single": 1}
    assert result.cycle is not None
    assert sorted(step.kind for step in result.cycle.steps) == ["rw", "wr", "ww"]


def test_snapshot_isolation_allows_adjacent_rw_edges() -> None:
    text = "0: +x2 | 1: +y1 x[] | 2: z[] y[] +x5 | 3: +z2 x[2]"
    assert check_level(text, "snapshot-isolation").result == "pass"
    assert check_level(text, "serializable").counts == {"G2-item": 1}


def test_the_shortest_cycle_is_reported() -> None:
    ring = "; ".join(f"0: +r{number}" for number in range(1, 9))
    text = f"{ring}; 1: +a1; 2: r[1,2,3,4,5,6,7,8] a[]; 3: a[1]"
    cycle = check_level(text, "strict-serializable").cycle
    assert cycle is not None
    assert len(cycle.steps) == 2


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
@pytest.mark.parametrize("is_strict", [False, True])
def test_serializability_agrees_with_brute_force(workload: str, is_strict: bool) -> None:
    level = "strict-serializable" if is_strict else "serializable"
    random = Random(f"{workload} {is_strict}")
    verdict_counts = Counter[str]()
    for number in range(400):
        store = (SerialStore, SnapshotStore, ReadCommittedStore)[number % 3]()
        recording = random_history(store, workload, random, count=5, clients=3, unanswered=0.1, keys=2)
        _maybe_make_a_read_stale(recording, random)
        verdict = judge_check(level, recording).result
        is_serializable = _is_serializable(recording, is_strict=is_strict)
        if verdict == "fail":
            assert not is_serializable, recording.operations
        elif verdict == "pass":
            assert is_serializable, recording.operations
        verdict_counts[verdict] += 1
    assert min(verdict_counts["pass"], verdict_counts["fail"]) > 40


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("workload", ["list-append", "rw-register"])
@pytest.mark.parametrize("level", [level for level in SNAPSHOT if "snapshot" in level])
def test_snapshot_isolation_agrees_with_brute_force(workload: str, level: str) -> None:
    random = Random(f"{workload} {level}")
    verdict_counts = Counter[str]()
    missed = 0
    for number in range(150):
        store = (SnapshotStore, ReadCommittedStore, SerialStore)[number % 3]()
        recording = random_history(store, workload, random, count=5, clients=3, unanswered=0.1, keys=2)
        _maybe_make_a_read_stale(recording, random)
        verdict = judge_check(level, recording).result
        has_snapshots = _has_snapshots(recording, level)
        if verdict == "fail":
            assert not has_snapshots, recording.operations
        elif verdict == "pass" and not has_snapshots:
            assert workload == "rw-register", recording.operations
            missed += 1
        verdict_counts[verdict] += 1
    assert min(verdict_counts["pass"], verdict_counts["fail"]) > 15
    assert missed <= 1, "registers reveal less of the version order, but that should rarely hide an anomaly"


# The brute force: try every order of the commits.


def _maybe_make_a_read_stale(recording: Recording, random: Random) -> None:
    """With probability 1/2, replace the result of one read by an older value."""
    reads = []
    for row in recording.operations:
        for index, (f, _key, value) in enumerate(row.value):
            if row.type == "ok" and f == "r" and value:
                reads.append((row, index))

    if reads and random.random() < 0.5:
        row, index = random.choice(reads)
        f, key, value = row.value[index]
        row.value = [*row.value]
        row.value[index] = [f, key, value[:-1] if isinstance(value, list) else None]


class Transaction(NamedTuple):
    """`start` and `end` are indexes in the history. An indeterminate transaction never ends."""

    start: int
    end: float
    row: Operation

    @property
    def written_keys(self) -> set[int]:
        return {key for f, key, _value in self.row.value if f != "r"}


Order = tuple[Transaction, ...]


def _commit_orders(recording: Recording) -> Iterator[Order]:
    """Yield every order of the successful transactions, with every subset of the indeterminate ones."""
    starts: dict[int, int] = {}
    successful, indeterminate = [], []
    for row in recording.operations:
        if row.type == "invoke":
            starts[row.process] = row.index
        elif row.type == "ok":
            successful.append(Transaction(starts[row.process], row.index, row))
        elif row.type == "info":
            indeterminate.append(Transaction(starts[row.process], inf, row))
    for size in range(len(indeterminate) + 1):
        for subset in combinations(indeterminate, size):
            yield from permutations([*successful, *subset])


def _is_serializable(recording: Recording, *, is_strict: bool) -> bool:
    return any(_reads_match(order) for order in _commit_orders(recording) if not is_strict or _follows_real_time(order))


def _follows_real_time(order: Order) -> bool:
    return all(later.end > earlier.start for earlier, later in combinations(order, 2))


def _has_snapshots(recording: Recording, level: str) -> bool:
    """Return whether some commit order gives every transaction a valid snapshot."""
    return any(
        all(_has_snapshot(order, index, level) for index in range(len(order))) for order in _commit_orders(recording)
    )


def _has_snapshot(order: Order, index: int, level: str) -> bool:
    """Return whether some prefix of `order` is a valid snapshot for the transaction at `index`."""
    txn = order[index]
    for size in range(index, -1, -1):
        if any(txn.written_keys & concurrent.written_keys for concurrent in order[size:index]):
            return False  # The first committer wins.
        is_too_old = any(_must_see(txn, missed, level) for missed in order[size:])
        if not is_too_old and _reads_match((*order[:size], txn), only_last=True):
            return True
    return False


def _must_see(txn: Transaction, other: Transaction, level: str) -> bool:
    """Return whether `level` requires the snapshot of `txn` to include `other`."""
    if level == "snapshot-isolation" or other.end >= txn.start:
        return False
    return level == "strong-snapshot-isolation" or other.row.process == txn.row.process


def _reads_match(order: Order, *, only_last: bool = False) -> bool:
    """Return whether running the transactions serially gives the recorded reads."""
    store = SerialStore()
    for txn in order:
        is_compared = txn.row.type == "ok" and (not only_last or txn is order[-1])
        for f, key, value in txn.row.value:
            if f != "r":
                store.apply(store.values, f, key, value)
            elif is_compared and (store.values.get(key) or None) != (value or None):
                return False
    return True


# Malformed histories.


MALFORMED_VALUES = [None, True, 1.5, "{0}", "{T1}", -1, [1, 2], {"a": [1]}, [], [[None]], "r", 1 << 70]


def _malformed_part(random: Random) -> object:
    """Return a replacement for the [function, key, value] of a transaction: one malformed value, or three."""
    single = random.choice(MALFORMED_VALUES)
    triple = [random.choice(MALFORMED_VALUES) for _ in range(3)]
    return random.choice([single, triple])


@pytest.mark.thorough
def test_malformed_answers_do_not_crash_a_check() -> None:
    random = Random(1)
    for number in range(300):
        workload = "rw-register" if number % 2 else "list-append"
        has_malformed_keys = number % 3 != 0
        recording = random_history(ReadCommittedStore(), workload, random, count=8, clients=3, keys=2)

        for row in recording.operations:
            row.value = [list(part) for part in row.value]
            if has_malformed_keys:
                row.value = [[f, MALFORMED_VALUES[key % len(MALFORMED_VALUES)], value] for f, key, value in row.value]
            if random.random() < 0.1:
                index = random.randrange(len(row.value))
                row.value[index] = _malformed_part(random)

        for level in ("read-committed", "strict-serializable"):
            assert "does not fit" not in judge_check(level, recording).why
