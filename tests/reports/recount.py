"""Counts damage again from the raw rows of a run, by brute force and without any of chaosctl's analysis.

The clients' history and the final reads decide wherever they can show the damage. Events of the nodes are used only for
what no client can see, such as a locked row.
"""

import re
from collections import Counter, defaultdict
from itertools import permutations
from math import inf
from types import SimpleNamespace


class Recount:
    def __init__(self, recording):
        self.recording = recording
        self.options = recording.info.workload_options | recording.info.options
        self.calls = []
        pending = {}
        for row in recording.operations:
            if row.type == "invoke":
                call = SimpleNamespace(f=row.f, sent=row.value, start=row.index, end=inf, outcome="info", request=row)
                self.calls.append(call)
                pending[row.process] = call
            else:
                call = pending.pop(row.process)
                call.outcome, call.result, call.node = row.type, row.value, row.node
                call.end = row.index if row.type == "ok" else inf

    def amounts(self, damage):
        """Return the range in which the true amount of such damage lies. It usually has one number."""
        for words, count in COUNTS.items():
            if match := re.fullmatch(words, f"{damage.unit} {damage.effect}"):
                amount = count(self, *match.groups())
                return amount if isinstance(amount, range) else range(amount, amount + 1)
        raise AssertionError(f'Add a way to count "{damage.text}".')

    def ok(self, *operations):
        return [call for call in self.calls if call.f in operations and call.outcome == "ok"]

    def final(self, *operations):
        return [call for call in self.ok(*operations) if call.request.final]

    def events(self, *names):
        rows = [row for row in self.recording.events if row.event in names and row.role != "runner"]
        return [
            SimpleNamespace(**{**row.fields, "name": row.event, "node": row.node, "time": row.time}) for row in rows
        ]

    # Money and goods.

    def balances(self):
        return {account: balance for audit in self.final("audit") for account, balance in audit.result.items()}

    def surplus(self):
        return sum(self.balances().values()) - self.options["accounts"] * self.options["balance"]

    def transfers_applied(self, *patterns):
        """Count the transfers by how often their (debit, credit) took effect. Each must have accounts of its own."""
        changes = {account: balance - self.options["balance"] for account, balance in self.balances().items()}
        transfers = [call.sent for call in self.calls if call.f == "transfer"]
        applied = [
            (-changes[each["from"]] / each["amount"], changes[each["to"]] / each["amount"]) for each in transfers
        ]
        return sum(each in patterns for each in applied)

    def partial_transfers(self):
        if self.recording.info.load.is_scripted:
            return self.transfers_applied((1, 0), (0, 1))
        # Under load, transfers share their accounts, so only the nodes' commits tell them apart.
        committed = {(event.node, event.gid) for event in self.events("committed")}
        totals = Counter()
        for event in self.events("prepared"):
            if (event.node, event.gid) in committed:
                totals[event.gid] += sum(event.effects.values())
        return sum(total != 0 for total in totals.values())

    def reserved(self):
        last_lists = {event.node: event.accounts for event in self.events("frozen")}
        return sum(sum(accounts.values()) for accounts in last_lists.values())

    def locked_rows(self):
        last_steps = {(event.node, event.gid): event for event in self.events("prepared", "committed", "aborted")}
        return sum(len(event.effects) for event in last_steps.values() if event.name == "prepared")

    def overdrawn(self):
        deposits = [call.sent["amount"] for call in self.calls if call.f == "deposit" and call.outcome != "fail"]
        return sum(call.sent["amount"] for call in self.ok("withdraw")) - sum(deposits) - self.options["balance"]

    def sales_by(self, column):
        return list(Counter(sale[column] for read in self.final("sales") for sale in read.result).values())

    def outdated_stock(self, age_s="0"):
        """Count the reads that showed more units than a stock had already reported, that long before."""
        sales = self.events("sold")
        count = 0
        for read in self.ok("browse"):
            before_ns = read.request.time - float(age_s) * 1e9
            earlier = [sale for sale in sales if sale.item == read.result["item"] and sale.time < before_ns]
            count += any(sale.left < read.result["left"].get(sale.node, 0) for sale in earlier)
        return count

    # Reads and writes.

    def written(self):
        """Return each write to a register that may have taken effect, by (key, value)."""
        writes = [call for call in self.calls if call.f in ("write", "cas") and call.outcome != "fail"]
        return {(call.sent[0], call.sent[1][1] if call.f == "cas" else call.sent[1]): call for call in writes}

    def missed_by(self, read):
        """Return the IDs of the writes that were acknowledged before a read began, and that it lacks."""
        updates = self.ok("write", "cas", "txn", "deposit", "withdraw", "order", "task")
        earlier = [call for call in updates if call.end < read.start]
        match read.f:
            case "read":
                source = self.written().get(tuple(read.result))
                since = source.end if source else -1
                return {call.start for call in earlier if call.sent[0] == read.result[0] and call.start > since}
            case "txn":
                return _missed_appends(read, earlier)
            case "balance":
                return {call.start for call in earlier if call.result["index"] > read.result["index"]}
            case "audit":
                return {str(call.sent) for call in earlier} - set(read.result)
        return {call.sent["number"] for call in earlier} - {row[0] for row in read.result}

    def missing_at_end(self, *nodes):
        reads = self.final("read", "txn", "read_ledger", "books", "audit")
        return set().union(*(self.missed_by(read) for read in reads if read.node in nodes))

    def lost_writes(self):
        missing_count = len(self.missing_at_end(*self.recording.info.nodes))
        if not self.events("replaced", "discarded") or not self.written():
            return missing_count
        # Later writes hide losses from the final reads of a register, so the history gives only bounds.
        kept = {tuple(read.result) for read in self.final("read")}
        gone = [pair for pair, write in self.written().items() if write.outcome == "ok" and pair not in kept]
        return range(missing_count, max(missing_count, len(gone)) + 1)

    def keys_back(self):
        """Count the keys whose final read has a value that was acknowledged before a delete of the key began."""
        written = self.written()
        found = [written[pair] for read in self.final("read") if (pair := tuple(read.result)) in written]
        deletes = self.ok("delete")
        deleted = [
            write for write in found for each in deletes if each.sent[0] == write.sent[0] and write.end < each.start
        ]
        return len({write.sent[0] for write in deleted})

    def stale_reads(self):
        reads = [read for read in self.ok("read", "txn", "balance") if not read.request.final]
        return sum(bool(self.missed_by(read)) for read in reads) + self.outdated_stock()

    def reads_behind(self, f, *, of_same_client):
        """Count the reads of a value whose write began before that of a value which an earlier `f` had shown."""
        starts = defaultdict(lambda: -1, {pair: write.start for pair, write in self.written().items()})
        count = 0
        for read in self.ok("read"):
            earlier = [call for call in self.ok(f) if call.end < read.start and call.result[0] == read.result[0]]
            if of_same_client:
                earlier = [call for call in earlier if call.request.client == read.request.client]
            count += any(starts[tuple(call.result)] > starts[tuple(read.result)] for call in earlier)
        return count

    def has_no_valid_order(self):
        """Try all orders of a few operations on registers."""
        required = [call for call in self.ok("read", "write", "cas") if not call.request.final]
        # A write that timed out has no end, so it can come last, which is as if it had no effect.
        calls = required + [call for call in self.calls if call.f == "write" and call.outcome == "info"]
        assert len(calls) <= 7
        return not any(map(_is_valid, permutations(calls)))

    def transactions_on_shared_keys(self):
        keys = [{key for _f, key, _value in call.sent} for call in self.calls if not call.request.final]
        users = Counter(key for each in keys for key in each)
        return sum(any(users[key] > 1 for key in each) for each in keys)

    # Leaders and logs.

    def stale_writes(self):
        tokens = [event.token for event in sorted(self.events("written"), key=lambda event: event.position)]
        return sum(token < max(tokens[: position + 1]) for position, token in enumerate(tokens))

    def stale_leaders(self):
        calls = self.ok("who-leads")
        return sum(any(a.end < b.start and a.result["term"] > b.result["term"] for a in calls) for b in calls)

    def second_leaders(self):
        responses = [call.result for call in sorted(self.ok("who-leads"), key=lambda call: call.end)]
        first = {each["term"]: each["leader"] for each in reversed(responses)}
        return sum(each["leader"] != first[each["term"]] for each in responses)

    def chosen_values(self, slot):
        learned = {repr(event.value) for event in self.events("learned", "chosen_seen") if event.slot == int(slot)}
        votes = {(repr(e.value), repr(e.ballot), e.node) for e in self.events("accepted") if e.slot == int(slot)}
        tally = Counter((value, ballot) for value, ballot, _node in votes)
        return len(learned | {value for (value, _), count in tally.items() if count >= self.recording.info.quorum})

    def conflicting_commands(self):
        return _with_several_values((event.index, event.command) for event in self.events("applied"))

    def stale_tasks(self):
        pairs = [(a, b) for a in self.events("epoch_accepted") for b in self.events("started") if a.node == b.node]
        return len({b.task for a, b in pairs if a.time <= b.time and a.epoch > b.epoch})

    def overlapping_leases(self):
        pairs = permutations(self.events("became_leader", "renewed"), 2)
        return sum(a.node != b.node and a.time <= b.time < a.time + a.at_most * 1e9 for a, b in pairs)

    def overlooked_crashes(self):
        crashed = {node for row in self.recording.faults if row.kind == "crash" for node in row.targets}
        monitors = set(self.recording.info.nodes) - crashed
        return sum(bool(monitors - {e.node for e in self.events("suspected") if e.of == node}) for node in crashed)


def _missed_appends(read, earlier):
    appended = defaultdict(set)
    for call in earlier:
        for f, key, value in call.sent:
            if f == "append":
                appended[key].add(value)
    missed = set()
    for f, key, values in read.result:
        if f == "r":
            missed |= {(key, value) for value in appended[key].difference(values or [])}
    return missed


def _is_valid(order):
    values = {}
    for position, call in enumerate(order):
        if any(later.end < call.start for later in order[position:]):
            return False
        key, value = call.result if call.f == "read" else call.sent
        expected, new = {"read": (value, value), "write": (values.get(key), value), "cas": value}[call.f]
        if values.get(key) != expected:
            return False
        values[key] = new
    return True


def _with_several_values(pairs):
    counts = Counter(key for key, _value in {(key, repr(value)) for key, value in pairs})
    return sum(count > 1 for count in counts.values())


COUNTS = {
    "unit of money created": Recount.surplus,
    "unit of money lost": lambda run: -run.surplus(),
    "unit of money overdrawn": Recount.overdrawn,
    "unit of money left reserved": Recount.reserved,
    "unit of money reserved after a Cancel": Recount.reserved,
    "unit of money released without a reservation": lambda run: -run.reserved(),
    "row still locked": Recount.locked_rows,
    "transfer partially committed": Recount.partial_transfers,
    "transfer applied twice": lambda run: run.transfers_applied((1, 2), (2, 1), (2, 2)),
    "transfer compensated twice": lambda run: run.transfers_applied((-1, 0)),
    "acknowledged request not completed": lambda run: len(run.ok("transfer")) - run.transfers_applied((1, 1)),
    "order sold twice": lambda run: run.sales_by(0).count(2),
    "unit oversold": lambda run: sum(max(0, sold - run.options["units"]) for sold in run.sales_by(1)),
    "read stale by more than (.*) s": Recount.outdated_stock,
    "deleted key (?:came back|still returned by stale reads)": Recount.keys_back,
    "read stale": Recount.stale_reads,
    "acknowledged write lost": Recount.lost_writes,
    "acknowledged write lost on all nodes but one": Recount.lost_writes,
    "acknowledged write still missing on (.*) at the end": lambda run, nodes: len(
        run.missing_at_end(*nodes.split(" or ")) - run.missing_at_end("n1")
    ),
    "hinted write never handed off to (.*)": lambda run, node: len(run.missing_at_end(node)),
    "key still divergent across replicas": lambda run: _with_several_values(read.result for read in run.final("read")),
    "read in violation of read-your-writes": lambda run: run.reads_behind("write", of_same_client=True),
    "read in violation of monotonic reads": lambda run: run.reads_behind("read", of_same_client=True),
    "response with an outdated value": lambda run: run.reads_behind("read", of_same_client=False),
    "response impossible in any order of the operations": Recount.has_no_valid_order,
    # This is only an upper bound. tests/analysis/checks/isolation tests the anomalies themselves.
    "transaction involved in .*": Recount.transactions_on_shared_keys,
    "write from a stale leader accepted": Recount.stale_writes,
    "response based on a stale leader": Recount.stale_leaders,
    "response naming a second leader for one term": Recount.second_leaders,
    "leader elected in term (.*)": lambda run, term: len(
        {event.node for event in run.events("became_leader") if event.term == int(term)}
    ),
    "lease held by two nodes at once": Recount.overlapping_leases,
    "value chosen for slot (.*)": Recount.chosen_values,
    "log position applied with different commands": Recount.conflicting_commands,
    "committed command missing on a new leader": Recount.conflicting_commands,
    "task applied more than once": lambda run: _with_several_values((e.task, e.run) for e in run.events("finished")),
    "task from a stale leader started": Recount.stale_tasks,
    "crashed node not detected": Recount.overlooked_crashes,
    "running node still suspected": lambda run: len(
        {node for call in run.ok("suspects")[-10:] for node in call.result}
    ),
}
"""How to count each kind of damage, by a pattern for its unit and its effect."""
