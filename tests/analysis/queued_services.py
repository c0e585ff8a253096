"""Generates the history of a service that responds to writes with 202, and knows what became of each write.

The seed chooses which kinds of writes are queued, how long each waits, whether the queue keeps its order, and how many
nodes share the data. The service crashes once. A correct one works off its queue later, and a broken one drops it.
"""

from dataclasses import dataclass, field
from itertools import count
from random import Random

from chaosctl.experiment.guarantees import promised_checks
from chaosctl.recording.recording import Recording
from tests.analysis.checks.recording_builder import END_MS, MS, RecordingBuilder

RECOVERY_TIMEOUT_MS = 5000
CRASH_MS = 4000
STEP_MS = 100
KEY_COUNT = 12

WRITES = {
    "records": ("create", "update", "delete"),
    "key-value": ("write", "delete"),
    "g-set": ("add", "remove"),
    "g-counter": ("add",),
    "queue": ("enqueue",),
}
"""By workload. The first kind is always queued."""

OTHER_CHECKS = {
    "records": ("no-resurrection", "unique-ids"),
    "key-value": ("no-resurrection",),
    "g-set": ("no-resurrection",),
    "queue": ("fifo-queue",),
}


@dataclass(eq=False)
class Task:
    f: str
    key: int
    value: int | None
    sent_ms: float
    due_ms: float = 0


@dataclass
class QueuedService:
    """Call `run_load`, and then `read_finally` as often as the test needs."""

    workload: str
    seed: int
    drops_queue: bool = False
    promises: tuple[str, ...] = ()

    now_ms: float = 0
    queue: list[Task] = field(default_factory=list)
    dropped: list[Task] = field(default_factory=list)
    sent: list[Task] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._random = random = Random(self.seed)
        first, *others = WRITES[self.workload]
        self._queued_kinds = {first, *(f for f in others if random.random() < 0.7)}
        self._max_delay_ms = random.choice((300, 2000, RECOVERY_TIMEOUT_MS - 500))
        self._keeps_order = random.random() < 0.5
        self._upserts = random.random() < 0.5
        self._numbers = count(101)
        self._data: dict[int, int] = {}
        self._live_keys: list[int] = []
        self.nodes = ["n1", "n2"][: random.randint(1, 2)]
        self.builder = RecordingBuilder(
            nodes=len(self.nodes),
            subject_kind="service",
            paging="none",
            workload=self.workload,
            recovery_timeout_ns=RECOVERY_TIMEOUT_MS * MS,
            promises=self.promises,
            shares_database=True,
        )

    @property
    def checks(self) -> list[str]:
        return [*promised_checks(self.workload, self.promises), *OTHER_CHECKS.get(self.workload, ()), "durability"]

    def recording(self) -> Recording:
        return self.builder.recording()

    def run_load(self) -> "QueuedService":
        self._preflight()
        self._send_until(CRASH_MS)
        self._write(WRITES[self.workload][0], is_kept=True)
        self.builder.fault(self.now_ms, self.now_ms + STEP_MS, kind="crash", name="crash", targets=self.nodes)
        if self.drops_queue:
            self.dropped, self.queue = self.queue, []
        self._pass_time(STEP_MS)
        self._send_until(END_MS)
        return self

    def read_finally(self, after_ms: float = 0) -> None:
        self._pass_time(after_ms)
        keys = sorted({task.key for task in self.sent}) if self.workload in ("records", "key-value") else [0]
        for node in self.nodes:
            for key in keys:
                while self._read(key, node=node, final=True) and self.workload == "queue":
                    pass

    def _preflight(self) -> None:
        """Send each kind of write, and read it back, as a real run does."""
        for f in WRITES[self.workload]:
            task = self._write(f)
            self._apply_until(float("inf"))
            self._read(task.key, node="n1")

    def _send_until(self, end_ms: float) -> None:
        random = self._random
        while self.now_ms < end_ms:
            if random.random() < 0.5:
                self._write(random.choice(WRITES[self.workload]))
            else:
                self._read(random.choice(self.sent[-KEY_COUNT:]).key, node=random.choice(self.nodes))
            self._pass_time(STEP_MS)

    def _write(self, f: str, *, is_kept: bool = False) -> Task:
        """Send a write. Nothing else writes to the key of one that `is_kept`."""
        task = self._new_task(f, is_kept=is_kept)
        self.sent.append(task)
        argument = self._argument_of(task)
        result = [task.key, task.key, f"id-{task.key}"] if task.f == "create" else argument
        row = {"value": argument, "result": result, "node": self._random.choice(self.nodes)}
        if task.f in self._queued_kinds:
            task.due_ms = self.now_ms + self._random.uniform(STEP_MS, self._max_delay_ms)
            if self._keeps_order and self.queue:
                task.due_ms = max(task.due_ms, self.queue[-1].due_ms)
            self.queue.append(task)
            self._record(task.f, deferred=True, **row)
        else:
            self._record(task.f, "ok" if self._apply(task) else "fail:key-does-not-exist", **row)
        return task

    def _new_task(self, f: str, *, is_kept: bool) -> Task:
        number = next(self._numbers)
        first = WRITES[self.workload][0]
        is_overwrite = f == "write" and not is_kept and self._random.random() < 0.5
        if not self._live_keys or (f == first and not is_overwrite):
            if not is_kept:
                self._live_keys.append(number)
            return Task(first, number, number, self.now_ms)
        key = self._random.choice(self._live_keys)
        if f in ("delete", "remove"):
            self._live_keys.remove(key)
            return Task(f, key, None, self.now_ms)
        return Task(f, key, number, self.now_ms)

    def _argument_of(self, task: Task) -> object:
        if self.workload in ("records", "key-value"):
            return [task.key, task.value]
        return 1 if self.workload == "g-counter" else task.key

    def _apply(self, task: Task) -> bool:
        """Carry out a write, and return whether it has found what it needs."""
        if task.value is None:
            return self._data.pop(task.key, None) is not None
        if task.f == "update" and task.key not in self._data and not (self._upserts and task.due_ms):
            return False
        self._data[task.key] = task.value
        return True

    def _read(self, key: int, **row: object) -> object:
        match self.workload:
            case "queue":
                message = self._data.pop(next(iter(self._data), 0), None)
                self._record("dequeue", result=message, **row)
                return message
            case "g-set":
                self._record("read", result=list(self._data), **row)
            case "g-counter":
                self._record("read", result=len(self._data), **row)
            case _:
                self._record("read", value=[key, None], result=[key, self._data.get(key)], **row)
        return None

    def _record(self, f: str, outcome: str = "ok", **row: object) -> None:
        self.builder.call(f, self.now_ms, self.now_ms + 1, outcome, **row)
        self._pass_time(2)

    def _pass_time(self, length_ms: float) -> None:
        self.now_ms += length_ms
        self._apply_until(self.now_ms)

    def _apply_until(self, time_ms: float) -> None:
        for task in sorted(self.queue, key=lambda task: task.due_ms):
            if task.due_ms <= time_ms:
                self.queue.remove(task)
                self._apply(task)
