"""The built-in experiments, and a reader of their runs that shares no code with the reports."""

import gzip
import json
import re
from collections import Counter

import pytest

from tests.analysis.metrics.run_builder import MS
from tests.conftest import EXPERIMENTS, HERE, text_of
from tests.reports.printed import range_of

BUILT_IN = [
    name
    for name, path in EXPERIMENTS.items()
    if not path.is_relative_to(HERE) and not re.search('= "(redis|postgresql|mariadb)"', text_of(name))
]
"""The built-in experiments of patterns that need no server."""

FAULT_WORDS = {
    "crash": "crash",
    "pause": "paused",
    "partition": "partition",
    "delay": "delayed|held back",
    "loss": "lost",
    "duplicate": "twice",
    "reorder": "reordered",
    "bandwidth": "limited",
    "disconnect": "connections",
}
"""What the first line of a fault says, if that is not the name of its kind."""


def kinds_nearly_down(calls, start, end):
    """Return the kinds of which a few requests succeeded while another kind had no success. They did not stay up."""
    during = [call for call in calls if start <= call["time"] < end]
    sent = Counter(call["f"] for call in during)
    served = Counter(call["f"] for call in during if call.get("is_in_time") and call["end"] < end)
    return {f for f in served if 2 * served[f] <= sent[f]} if sent.keys() - served.keys() else set()


class Files:
    """The plain rows of a run, and what follows from them."""

    def __init__(self, folder):
        self.folder = folder
        self.info = json.loads((folder / "run.json").read_text())["declared"]
        self.events = self.rows("events.jsonl.gz")
        self.faults = self.rows("faults.jsonl")
        self.calls = []
        open_calls = {}
        for row in self.rows("history.jsonl"):
            if row["type"] == "invoke":
                row.setdefault("home", row["node"])
                due = row["time"] - row.get("waited", 0)
                open_calls[row["process"]] = row | {"due": due, "end": due + round(self.info["timeout"] * 1e9)}
                self.calls.append(open_calls[row["process"]])
            else:
                call = open_calls.pop(row["process"])
                call["is_in_time"] = (row["type"] == "ok" or row.get("refused")) and row["time"] <= call["end"]
                call["end"] = min(row["time"], call["end"])
                call["completed"] = row["time"]
        self.calls = [call for call in self.calls if not call.get("final") and not call.get("probe")]

    def rows(self, name):
        with (gzip.open if name.endswith(".gz") else open)(self.folder / name) as file:
            return [json.loads(line) for line in file]

    def names_in(self, text):
        """Return the nodes and regions that a text names, in its order."""
        return [word for word in re.findall(r"[\w-]+", text) if word in (*self.info["nodes"], *self.info["regions"])]

    def leader_changes(self):
        """Return the time, kind and node of each line about a leader, and a regular expression for its values."""
        changes, leaders, dead = [], set(), set()
        for row in self.events:
            node, fields = row["node"], row.get("fields", {})
            if row["event"] in ("killed", "exited"):
                leaders.discard(node)
                dead.add((node, fields.get("incarnation", row.get("incarnation", 0))))
            elif row["event"] == self.info["leader_event"] and (node, row.get("incarnation", 0)) not in dead:
                leaders.add(node)
                regions = [region for region, nodes in self.info["regions"].items() if node in nodes]
                name = f"{node} ({regions[0]})" if regions else node
                values = rf"^{re.escape(name)} \D+{re.escape(self._number_of_claim(fields))}$"
                changes.append((row["time"], "leads", node, values))
            elif row["event"] == self.info["stepped_down_event"] and node in leaders:
                leaders.remove(node)
                changes.append((row["time"], "steps-down", node, f"^{node} "))
        return changes

    def _number_of_claim(self, fields):
        """Return " (term 2)", with the word that the pattern's messages use for that number."""
        if "ballot" in fields:
            return " (ballot {}.{})".format(*fields["ballot"])
        if "epoch" in fields:
            return f" (epoch {fields['epoch']})"
        word = "token" if "at_most" in fields else "term"
        return f" ({word} {fields['term']})" if fields.get("term") else ""

    def expected_lines(self):
        """Yield the time, some fields of the `Fact` and a regular expression for each line that the run must have."""
        for time, kind, node, pattern in self.leader_changes():
            yield time, {"kind": kind, "nodes": (node,)}, pattern
        for time, pattern in [*self.loss_patterns(), *self.milestone_patterns()]:
            yield time, {}, pattern
        for time, occurrence, pattern in self.fault_patterns():
            yield time, {"occurrence": occurrence}, pattern

    def loss_patterns(self):
        """Yield a time and a regular expression for the line about messages that no fault lost."""
        rows = self.rows("messages.jsonl.gz")
        if times := [row["time"] for row in rows if row.get("why") == "loss" and not row.get("faults")]:
            last = f"{times[-1] / 1e9:.3f} s" if len(times) > 1 else ""
            yield times[0], rf"^\[network]\D+{len(times)}\D+{last}$"

    def milestone_patterns(self):
        """Yield a time and a regular expression for the first milestone of each kind."""
        for name in self.info["milestones"]:
            if rows := [row for row in self.events if row["event"] == name]:
                count = len({row["id"] for row in rows})
                start = f"^{rows[0]['node']} {self.info['event_captions'][name].split()[0]}"
                unit = "nodes" if count == len({row["node"] for row in rows}) else "times"
                yield rows[0]["time"], rf"{start}.* {count} {unit}" if count > 1 else start

    def fault_patterns(self):
        """Yield a time, an occurrence and a regular expression for each line that the faults must have."""
        starts = [row for row in self.faults if row["phase"] == "applied"]
        ends = {row["occurrence"]: row for row in self.faults if row["phase"] == "healed"}
        for start in starts:
            occurrence, kind = start["occurrence"], start["kind"]
            end = ends[occurrence]
            if not end.get("touched"):
                yield start["time"], None, f'"{start["name"]}"'
            elif start["fault"].get("match", {}).get("count"):
                messages = self.rows("messages.jsonl.gz")
                hit = next(row["id"] for row in messages if occurrence in row.get("faults", ()))
                yield next(row["time"] for row in messages if row["id"] == hit), occurrence, FAULT_WORDS[kind]
            else:
                named = min(start["groups"], key=len) if start.get("groups") else []
                named = start["targets"] if kind in ("crash", "pause") else named
                nodes = "".join(rf"(?=.*\b({node}|\d+ nodes)\b)" for node in named)
                yield start["time"], occurrence, f"{nodes}.*({FAULT_WORDS.get(kind, kind)})"
                if kind == "crash" or end["time"] > start["time"]:
                    actor = "^(?=.*chaosctl)" if end.get("is_cut_short") else "^(?!.*chaosctl)"
                    verb = {"crash": "restart", "pause": "resume"}.get(kind)
                    yield end["time"], occurrence, f"{actor}{nodes}.*{verb}" if verb else f"{actor}.*{kind}"

    def check_outage(self, time, f, nodes, length):
        """Check the start of an outage of this length, or its end if there is no length."""
        calls = [call for call in self.calls if f in (None, call["f"]) and (not nodes or call["home"] in nodes)]
        if length is None:
            assert time in [call["end"] for call in calls if call.get("is_in_time")]
            return
        low, high = (seconds * 1000 * MS for seconds in range_of(length))
        rounding_ns = 5 * MS  # The length is shown in hundredths of a second.
        nearly_down = kinds_nearly_down(calls, time, time + low - rounding_ns)
        calls = [call for call in calls if call["f"] not in nearly_down]
        # A response to an earlier request may still arrive in an outage.
        answers = [call["end"] for call in calls if call.get("is_in_time") and call["time"] >= time]
        next_answer = min((answer for answer in answers if answer > time), default=self.info["end_ns"])
        assert low <= next_answer - time + rounding_ns, "no answer interrupts it"
        assert any(call["due"] <= time <= call["end"] for call in calls), "it begins with a client that asks"
        failures = [call["due"] for call in calls if not call.get("is_in_time") and time <= call["end"] < next_answer]
        assert nodes or high + rounding_ns >= max(failures, default=time) - time, "it lasts until the last failure"

    def check_share(self, start, end, f, nodes, percent):
        """Check the share that succeeded. Operations under way at either end may count on the other side of it."""
        calls = [call for call in self.calls if f in (None, call["f"]) and (not nodes or call["home"] in nodes)]
        fault_ends = [row["time"] for row in self.faults if row["phase"] == "healed"]
        due = [call for call in calls if start <= call["due"] < end]
        unsure = [
            call for call in calls if any(call["due"] <= edge <= call["end"] for edge in (start, end, *fault_ends))
        ]
        served = sum(bool(call.get("is_in_time")) for call in due)
        assert 0 <= percent < 100
        assert percent / 100 == pytest.approx(served / len(due), abs=0.01 + (1 + len(unsure)) / len(due))

    def check_overload(self, start, end, node):
        rows = [row for row in self.events if (row["node"], row["event"]) == (node, "cpu_used")]
        busy_ns = sum(row["fields"]["busy_ns"] for row in rows if start < row["time"] <= round(end))
        assert busy_ns == pytest.approx(end - start, rel=0.05)
        assert any(start <= call["due"] <= end and not call.get("is_in_time") for call in self.calls)

    def check_leaders(self, time, nodes):
        for node in nodes:
            kinds = [kind for at, kind, leader, _ in self.leader_changes() if at <= time and leader == node]
            assert kinds[-1] == "leads"

    def check_choice(self, time, ballot, value, acceptors):
        fields = {"ballot": ballot, "value": value, "slot": 0}
        rows = [row for row in self.events if row["event"] == "accepted" and row["fields"] == fields]
        assert set(acceptors) <= {row["node"] for row in rows if row["time"] <= time}
        assert len({row["node"] for row in rows if row["time"] < time}) < self.info["quorum"] <= len(acceptors)

    def check_lost_writes(self, time, count):
        lost = json.loads((self.folder / "metrics.json").read_text())["lost-writes"]["values"]
        assert count == next(value["value"] for value in lost if value["phase"] == "all")
        acknowledgements = [row["time"] for row in self.events if row["event"] == "message_acknowledged"]
        assert time in (acknowledgements or [call.get("completed") for call in self.calls])
