"""Models of correct systems for the workloads that are not registers, sets or counters, and their histories.

A model has one copy of its data, and applies each operation at one instant after its request. That instant is before
the response, or at any later time if there is none. So the history is linearizable.
"""

from collections import defaultdict, deque
from itertools import count
from random import Random
from typing import ClassVar

from chaosctl import Facts, Semantics
from chaosctl.runner.catalogue import load_workload
from tests.analysis.checks.recording_builder import RecordingBuilder

NODES = ("n1", "n2", "n3")
OPERATION_COUNT = 80
FINAL_READ_MS = 15_000
OPENING_BALANCE = 20

KEYS = (7, "7", 1, True, 1.5, "", None, [1, 2])
"""Python or a conversion to text would take some of them for the same key."""

ODD_VALUES = (None, True, False, 0, "", [], {}, [1, 2], [1, None], {"siblings": [1, 2]}, "(deleted)", "empty", -0.25)
"""Code that looks at the form of a value would take them for nothing, for a key and a value, or for a marker."""

WITHOUT_NULL = tuple(value for value in ODD_VALUES if value is not None)


class RefusedError(Exception):
    """The state does not allow the operation."""


class EmptyError(Exception):
    """The queue has no message, and says so with an error."""


class Model:
    """Each verb is a method that applies an argument, and returns the result."""

    workload: ClassVar[str]
    facts = Facts()
    odd_values: ClassVar[tuple] = ODD_VALUES

    def __init__(self, random: Random) -> None:
        self.random = random
        self.numbers = count(4)
        self.unused_values = random.sample(self.odd_values, len(self.odd_values))
        self.forget()

    def forget(self) -> None:
        """Go back to the state at the start."""
        raise NotImplementedError

    def request(self) -> tuple[str, object]:
        """Return the verb and the argument of a random operation."""
        raise NotImplementedError

    def last_requests(self) -> list[tuple[str, object]]:
        """Return the operations that end the load. They all get a response, and leave something to forget."""
        raise NotImplementedError

    def final_requests(self) -> list[tuple[str, object]]:
        """Return the final reads of one node."""
        raise NotImplementedError

    def unique_value(self) -> object:
        """Return a new value, which Python or a conversion to text would often take for an earlier one."""
        if self.unused_values and self.random.random() < 0.3:
            return self.unused_values.pop()
        number, form = divmod(next(self.numbers), 4)
        return (number, str(number), number + 0.5, {"a": [number]})[form]


class Queue(Model):
    workload = "queue"
    odd_values = WITHOUT_NULL  # A dequeue of null means "empty".

    def forget(self):
        self.messages = deque()

    def request(self):
        return self.random.choice([("enqueue", self.unique_value()), ("dequeue", None)])

    def last_requests(self):
        # A dequeue without a response may have taken a message, so the twin must lose more than there are of those.
        return [("enqueue", self.unique_value()) for _ in range(12)]

    def final_requests(self):
        return [("dequeue", None)] * (len(self.messages) + 1)

    def enqueue(self, message):
        self.messages.append(message)
        return message

    def dequeue(self, _):
        if not self.messages and self.random.random() < 0.5:
            raise EmptyError
        return self.messages.popleft() if self.messages else None


class Logs(Model):
    workload = "kafka"
    keys = ("a", 7)

    def forget(self):
        self.logs = {str(key): [] for key in self.keys}
        self.committed = {}

    def request(self):
        offsets = {key: self.random.randint(0, 2 * len(log)) for key, log in self.logs.items()}
        key = self.random.choice(self.keys)
        requests = [
            ("send", [key, self.unique_value()]),
            ("poll", offsets),
            ("commit_offsets", {str(key): offsets[str(key)]}),
            ("list_committed_offsets", list(self.logs)),
        ]
        return self.random.choices(requests, [3, 2, 1, 1])[0]

    def last_requests(self):
        return [("send", ["a", self.unique_value()])]

    def final_requests(self):
        offsets = range(0, 2 * max(map(len, self.logs.values())) + 3, 2)
        polls = [("poll", dict.fromkeys(self.logs, offset)) for offset in offsets]
        return [*polls, ("list_committed_offsets", list(self.logs))]

    def send(self, argument):
        key, message = argument
        log = self.logs[str(key)]
        offset = 2 * len(log) + self.random.randint(0, 1)  # Offsets may have gaps.
        log.append([offset, message])
        return offset

    def poll(self, offsets):
        """Return only the first messages, and omit a log that has none."""
        rest = {key: [entry for entry in self.logs[key] if entry[0] >= offset] for key, offset in offsets.items()}
        return {key: entries[: self.random.randint(1, 3)] for key, entries in rest.items() if entries}

    def commit_offsets(self, offsets):
        for key, offset in offsets.items():
            self.committed[key] = max(offset, self.committed.get(key, 0))

    def list_committed_offsets(self, _keys):
        return dict(self.committed)


class Registers(Model):
    workload = "txn-rw-register"
    write = "w"
    odd_values = WITHOUT_NULL  # The isolation checks need unique values, and null is the initial one.

    def forget(self):
        self.writes = defaultdict(list)

    def request(self):
        return "txn", [self._micro_op(self.random.choice(KEYS)) for _ in range(self.random.randint(1, 4))]

    def _micro_op(self, key):
        return self.random.choice([["r", key, None], ["read", key, None], [self.write, key, self.unique_value()]])

    def last_requests(self):
        return [("txn", [[self.write, KEYS[0], self.unique_value()]])]

    def final_requests(self):
        return [("txn", [["r", key, None] for key in KEYS])]

    def txn(self, micro_ops):
        answer = []
        for f, key, value in micro_ops:
            writes = self.writes[repr(key)]
            if f == self.write:
                writes.append(value)
            answer.append([f, key, value if f == self.write else self.shown(writes)])
        return answer

    def shown(self, writes):
        return writes[-1] if writes else None


class Lists(Registers):
    workload = "txn-list-append"
    write = "append"
    odd_values = ODD_VALUES

    def shown(self, writes):
        return list(writes) or None


class Lock(Model):
    workload = "lock"

    def forget(self):
        self.holder = None
        self.tokens = count(1)

    def request(self):
        if self.holder and self.random.random() < 0.6:
            return "release", {"owner": self.holder}
        return self._acquire()

    def _acquire(self):
        return "acquire", {"owner": f"c-{next(self.numbers)}"}

    def last_requests(self):
        return [("release", {"owner": self.holder}), self._acquire()] if self.holder else [self._acquire()]

    def final_requests(self):
        return [self._acquire()]

    def acquire(self, argument):
        if self.holder:
            raise RefusedError
        self.holder = argument["owner"]
        return argument | {"token": next(self.tokens)}

    def release(self, argument):
        if self.holder != argument["owner"]:
            raise RefusedError
        self.holder = None
        return argument


class Account(Model):
    workload = "account"
    facts = Facts(opening_balance=OPENING_BALANCE)

    def forget(self):
        self.ledger = []

    def request(self):
        entry = {"number": next(self.numbers), "amount": self.random.randint(1, 15)}
        return self.random.choice([("deposit", entry), ("withdraw", entry), ("balance", None)])

    def last_requests(self):
        return [("deposit", {"number": next(self.numbers), "amount": 1})]

    def final_requests(self):
        return [("read_ledger", None)]

    def deposit(self, entry):
        self.ledger.append([entry["number"], entry["amount"]])
        return entry | self.balance(None)

    def withdraw(self, entry):
        if entry["amount"] > self.balance(None)["balance"]:
            raise RefusedError
        self.ledger.append([entry["number"], -entry["amount"]])
        return entry | self.balance(None)

    def balance(self, _):
        return {"index": len(self.ledger), "balance": OPENING_BALANCE + sum(change for _, change in self.ledger)}

    def read_ledger(self, _):
        return list(self.ledger)


class Bank(Model):
    workload = "bank"
    facts = Facts(opening_balances={f"a{number}": OPENING_BALANCE for number in range(6)})

    def forget(self):
        self.balances = dict(self.facts.opening_balances)

    def request(self):
        source, target = self.random.sample(list(self.balances)[:4], 2)
        transfer = {"from": source, "to": target, "amount": self.random.randint(1, 15)}
        return self.random.choices([("transfer", transfer), ("audit", None)], [3, 1])[0]

    def last_requests(self):
        # No transfer without a response uses these accounts, so none can explain why this one is undone.
        return [("transfer", {"from": "a4", "to": "a5", "amount": 1})]

    def final_requests(self):
        return [("audit", None)]

    def transfer(self, transfer):
        if transfer["amount"] > self.balances[transfer["from"]]:
            raise RefusedError
        self.balances[transfer["from"]] -= transfer["amount"]
        self.balances[transfer["to"]] += transfer["amount"]
        return transfer

    def audit(self, _):
        return dict(self.balances)


class History:
    """Sends random operations to a model. Its workload is a user's, and gives each verb another name."""

    def __init__(self, model_type: type[Model], seed: int) -> None:
        self.random = Random(seed)
        self.model = model_type(self.random)
        built_in = load_workload(model_type.workload).semantics
        verbs = list(built_in.verbs.values())
        self.names = dict(zip(verbs, self.random.sample(["get", "put", *verbs], len(verbs)), strict=True))
        semantics = Semantics(built_in.data_type, {name: verb for verb, name in self.names.items()}, built_in.is_keyed)
        self.run = RecordingBuilder(workload="mine.py", semantics=semantics, facts=model_type.facts)
        self.now_ms = 100
        self.has_unseen_delivery = False
        """Whether a dequeue without a response took an acknowledged message, which no check can tell from a loss."""

    def play(self, *, forgets: bool = False) -> RecordingBuilder:
        """Return the history. With `forgets`, the model loses everything before the final reads."""
        delayed = []
        acknowledged = set()
        for _ in range(OPERATION_COUNT):
            request = self.model.request()
            outcome = self.random.choices(["ok", "fail:temporarily-unavailable", "info"], [18, 1, 1])[0]
            result = None
            if outcome == "ok":
                outcome, result = self._apply(*request)
                acknowledged.add(repr(request))
            elif outcome == "info" and self.random.random() < 0.7:
                delayed.append(request)
            self._record(request, outcome, result, overlap_ms=25, node=self.random.choice(NODES))
            if delayed and self.random.random() < 0.3:
                verb, argument = delayed.pop()
                _, result = self._apply(verb, argument)
                if verb == "dequeue" and repr(("enqueue", result)) in acknowledged:
                    self.has_unseen_delivery = True

        self.now_ms = 2000
        for request in self.model.last_requests():
            self._record(request, *self._apply(*request), overlap_ms=1)
        if forgets:
            self.model.forget()
        self.now_ms = FINAL_READ_MS
        for node in NODES:
            for request in self.model.final_requests():
                self._record(request, *self._apply(*request), overlap_ms=1, node=node, final=True)
        return self.run

    def _apply(self, verb: str, argument: object) -> tuple[str, object]:
        try:
            return "ok", getattr(self.model, verb)(argument)
        except RefusedError:
            return "fail:precondition-failed", None
        except EmptyError:
            return "fail:empty", None

    def _record(self, request: tuple[str, object], outcome: str, result: object, *, overlap_ms: int, **row) -> None:
        verb, argument = request
        self.now_ms += 10
        begin_ms = self.now_ms - self.random.uniform(0, overlap_ms)
        end_ms = self.now_ms + self.random.uniform(0, overlap_ms)
        is_refused = outcome == "fail:precondition-failed"
        self.run.call(
            self.names[verb], begin_ms, end_ms, outcome, value=argument, result=result, refused=is_refused, **row
        )
