"""A pass claims only what was checked, and no pattern or check makes the search hang or crash."""

from pathlib import Path

import pytest

from chaosctl.support.errors import ExitCode, RunError
from tests.search.verify.conftest import result_of, search_of, verify, work, write_toy

PING_PONG = """
async def work(self):
    await self.sleep(1)
    await self.send(self.peer, Ping())

async def on_ping(self, ping: Ping):
    await self.send(self.peer, Ping(number=ping.number + 1))
"""

CHECK = """
from chaosctl import passed, violated
from chaosctl.recording.events import node_events

class Own:
    needs = ()

    def judge(self, recording):
        if node_events(recording, "first") and node_events(recording, "second"):
            %s
        return passed("Not both.", runs=1)
"""


def write_toy_with_check(last_line):
    Path("own.py").write_text(CHECK % last_line)
    write_toy(work("for name in ('second', 'first'):\n    await self.sleep(1)\n    self.emit(name)"), check="own.py")


def assert_unknown(result, words):
    assert result["verdict"] == "unknown"
    assert words in result["why"]


@pytest.mark.thorough
def test_nothing_compared_is_unknown():
    write_toy("async def start(self): pass")
    assert_unknown(verify("timers = 1"), "was exercised")


@pytest.mark.parametrize(("limit", "advice"), [({"seconds": 0}, "--time"), ({"max_bytes": 1}, "--memory")])
def test_search_without_time_or_memory_is_unknown(limit, advice):
    write_toy(work("pass"))
    assert_unknown(result_of(search_of("timers = 1"), **limit), advice)


def test_endless_search_can_be_interrupted_and_claims_only_the_finished_bounds():
    write_toy(PING_PONG)
    search = search_of("timers = 1")

    def interrupt():
        if search.state_count > 50:
            raise KeyboardInterrupt

    result = result_of(search, on_progress=interrupt)

    assert_unknown(result, "did not exhaust the state space within [verify]")
    assert [each["timers"] for each in result["finished"]] == [0]
    assert result["exit_code"] == ExitCode.INTERRUPTED


def test_interrupt_inside_a_role_is_no_violation():
    write_toy(work("raise KeyboardInterrupt"))
    assert_unknown(verify("timers = 1"), "interrupted")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("body", "words"),
    [
        ("while True: await self.send('n1', Ping())", "without waiting"),
        ("while True:\n    self.store.put('x', 1)\n    await self.store.sync()", "times in a row"),
        ("self.emit('became_leader', term='high')", "does not fit"),
    ],
    ids=["sends", "syncs", "event"],
)
def test_endless_loop_or_malformed_event_is_unknown(body, words):
    write_toy(work(body))
    assert_unknown(verify("timers = 1"), words)


@pytest.mark.thorough
def test_busy_loop_is_unknown(monkeypatch):
    monkeypatch.setattr("chaosctl.runner.runtimes.watchdog.MAX_BUSY_S", 0.1)
    write_toy(work("while True: pass"))
    assert_unknown(verify("timers = 1"), "without yielding")


@pytest.mark.thorough
@pytest.mark.parametrize(
    "members",
    [
        "def __init__(self, calls): raise ValueError",
        "async def start(self): raise ValueError",
        work("self.emit('odd', value=object())"),
        work("await self.sleep(None)"),
        work("sys.exit(0)"),
    ],
    ids=["init", "start", "event", "sleep", "exit"],
)
def test_exception_is_a_counterexample(members):
    write_toy(members)

    result = verify("timers = 1, crashes = 1")

    assert (result["verdict"], result["counterexample"]["violates"]) == ("fail", ["no-exceptions"])


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("dest", ["None", "'n9'", "5"])
def test_message_to_nobody_is_unknown(dest):
    write_toy(work(f"await self.send({dest}, Ping())"))
    assert_unknown(verify("timers = 1"), "n2 sent a")


@pytest.mark.parametrize(("call", "advice"), [("await trio.sleep(1)", "self.sleep"), ("uuid.uuid4()", "self.random")])
def test_call_outside_of_the_role_names_the_cure(call, advice):
    write_toy(work(call), "import trio")
    with pytest.raises(RunError, match=advice):
        verify("timers = 1")


@pytest.mark.thorough
def test_check_may_ask_for_an_event_late():
    write_toy_with_check("return violated('Both.')")
    assert verify("timers = 2")["verdict"] == "fail"


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("result", "verdict"), [("violated", "fail"), ("passed", "unknown")])
def test_check_that_reads_messages_can_fail_but_not_pass(result, verdict):
    write_toy_with_check(f"return {result}(f'Both, after {{len(list(recording.messages()))}} messages.')")
    assert verify("timers = 2")["verdict"] == verdict


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("timers", "verdict"), [(1, "pass"), (2, "fail")])
def test_other_random_draws_are_tried_within_named_bounds(timers, verdict):
    write_toy(work("draw = self.random.random()\nawait self.sleep(1)\nawait self.sleep(1)\nassert draw < 0.7"))
    assert verify(f"timers = {timers}")["verdict"] == verdict


@pytest.mark.thorough
def test_exception_of_a_check_reaches_its_author():
    write_toy_with_check("raise ZeroDivisionError")
    with pytest.raises(ZeroDivisionError):
        verify("timers = 2")


def test_pass_admits_that_no_crash_cut_off_the_first_start():
    write_toy(
        work("""
        if self.store.get("stage", int) == 1:
            self.violate()
        while self.store.get("stage", int, 0) < 2:
            self.store.put("stage", self.store.get("stage", int, 0) + 1)
            await self.store.sync()
        """)
    )
    assert "first start" in " ".join(verify("crashes = 1")["held_fixed"])


@pytest.mark.thorough
def test_pass_admits_that_a_second_equal_message_is_a_duplicate():
    write_toy("""
        count = 0

        async def work(self):
            await self.send("n1", Ping())
            await self.send("n1", Ping())

        async def on_ping(self, ping: Ping):
            self.count += 1
            assert self.count < 2
    """)
    assert "counted as a duplicate" in " ".join(verify("duplicates = 0")["held_fixed"])
    assert verify("duplicates = 1")["verdict"] == "fail"


@pytest.mark.thorough
def test_a_node_may_rely_on_its_short_timer_ending_before_its_long_one():
    members = """
        async def work(self):
            self.is_done = False
            self.spawn(self.finish)
            await self.sleep({seconds})
            if not self.is_done:
                self.violate()

        async def finish(self):
            await self.sleep(1)
            self.is_done = True
    """
    write_toy(members.format(seconds=2))
    assert verify("timers = 2")["verdict"] == "unknown"
    write_toy(members.format(seconds=0.5))
    assert verify("timers = 2")["verdict"] == "fail"


def test_an_iterator_that_outlasts_a_run_blames_nobody():
    write_toy(work("if next(TURNS): self.violate()"), "TURNS = itertools.cycle([False, True])")
    result = verify("timers = 0")
    assert result["verdict"] == "unknown"
    assert "TURNS" in result["why"]


def test_a_search_that_ends_while_it_confirms_a_violation_is_no_pass(monkeypatch):
    def stop(*_arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr("chaosctl.search.verify.judged_run", stop)
    write_toy(work("await self.sleep(1); self.violate()"))
    assert_unknown(verify("reductions = true"), "election-safety")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("declared", "is_wrong", "verdict", "words"),
    [
        ("", "ping.number < self.last", "fail", ""),
        ("ordered_links=True", "ping.number < self.last", "pass", "Reordering was not tried"),
        (
            "ordered_links=True",
            "ping.number > self.last + 1",
            "fail",
            'delivered in order, but dropped a message "ping"',
        ),
        ('ordered_links=True, tolerates=("delay",)', "ping.number != self.last + 1", "pass", "only after a crash"),
    ],
)
def test_ordered_links_rule_out_reordering_but_not_a_loss_that_the_pattern_tolerates(
    declared, is_wrong, verdict, words
):
    members = f"""
    last = 0

    async def start(self):
        await super().start()
        for number in (1, 2, 3):
            await self.send(self.peer, Ping(number=number))

    async def on_ping(self, ping: Ping):
        if {is_wrong}:
            self.violate()
        self.last = ping.number
    """
    write_toy(members, declared=declared)

    result = verify("timers = 0")

    assert result["verdict"] == verdict
    assert words in " ".join([result["why"], *result["held_fixed"]])
