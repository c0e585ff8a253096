"""What the moves of a game become, without a server."""

import random
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import get_args

import msgspec
import pytest
import tomli

from chaosctl import api
from chaosctl.experiment.library import experiment_names
from chaosctl.patterns import PATTERNS
from chaosctl.play.data import tables_in
from chaosctl.play.engine import PlaybackControl
from chaosctl.play.game import Game
from chaosctl.play.moves import Action, MoveRefused, PlayerCommand
from chaosctl.play.picture import Painter
from chaosctl.play.remedies import plan_of_costs, remedies_of, with_remedy
from chaosctl.play.simulated import GameSimulation, Simulated
from chaosctl.recording.files.recorder import Rows
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.screen.values import measured_text
from chaosctl.runner.runtimes.event_loop import SimulationLimitError
from chaosctl.support.errors import BadInput, ChaosctlError, RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.patterns.expectations import EXPECTATIONS
from tests.play.engines import card_of, go_to, simulating, try_remedy, wait_for_verdict
from tests.play.hints import HINTS
from tests.play.player import EXAMPLES, wait_for

NO_ROWS = Rows([], [], [], [])


def until(time_ns, rows):
    return [msgspec.json.encode(row) for row in rows if row.time <= time_ns]


def fails_by_design(pattern):
    """Return whether it does so with its defaults, or with the settings of its game."""
    is_its_lesson = pattern in HINTS and HINTS[pattern].verdict == "fail"
    return is_its_lesson or "fail" in EXPECTATIONS[pattern].verdicts.values()


def random_command(chance, engine):
    game, action = engine.game, chance.choice(get_args(Action))
    nodes = chance.sample(game.info.nodes, min(len(game.info.nodes), chance.choice([1, 1, 2])))
    if action == "send":
        return PlayerCommand(
            action, nodes, *chance.choice([*game.next_examples(engine.rows.operations, engine.now_ns).items()])
        )
    sent = [row.id for row in engine.rows.messages if row.time <= engine.now_ns]
    return PlayerCommand(
        action,
        nodes,
        chance.choice([*(game.menu.commands if action == "operate" else game.menu.steps), ""]),
        max(sent, default=0),
    )


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", PATTERNS)
def test_each_pattern_survives_random_moves_and_its_file_gives_the_same_history(pattern):
    chance = random.Random(pattern)
    with simulating(pattern) as engine:
        game = engine.game
        painter = Painter(game.plan, game.info)
        go_to(engine, 700)
        for _ in range(16):
            with suppress(MoveRefused):
                engine.move(random_command(chance, engine))
            if chance.random() < 0.1 and game.moves:
                engine.control(PlaybackControl("undo"))
            go_to(engine, engine.now_ns // NS_PER_MS + chance.choice([0, 30, 200]))
            picture = painter.picture(engine.rows, engine.now_ns, NS_PER_S, engine.view().snapshots)
            assert "cannot be shown" not in [item.name for node in picture.nodes for item in node.items]
            active, _armed = game.faults_at(engine.now_ns, engine.rows.faults)
            crashed = {node for fault in active if fault.state == "down" for node in fault.nodes}
            assert crashed <= {node.name for node in picture.nodes if node.status == "down"}
        assert picture == Painter(game.plan, game.info).picture(
            engine.rows, engine.now_ns, NS_PER_S, engine.view().snapshots
        )
        wait_for_verdict(engine)
        assert "cannot be shown" not in str(card_of(engine))
        for remedy in engine.remedies:
            assert try_remedy(engine, remedy)
            engine.control(PlaybackControl("close"))  # Otherwise the game would be saved with the remedy.
    run = read_run(engine.finish())
    recording, now_ns = run.recording, engine.now_ns
    assert game.moves
    assert engine.forecast.verdict == run.verdict.verdict
    saved = recording.operations, recording.events, recording.messages()
    for rows, played in zip(saved, (engine.rows.operations, engine.rows.events, engine.rows.messages), strict=True):
        assert until(now_ns, rows) == until(now_ns, played)
    violated = {name for name, check in run.verdict.checks.items() if check.result == "fail"}
    if "atomic-commit" in violated and any(row.event == "heuristic_decision" for row in recording.events):
        assert violated <= {"atomic-commit", "conservation", "response-matches-outcome"}, (
            "an operator's guess explains no more"
        )
    elif not fails_by_design(pattern):
        assert run.verdict.verdict != "fail", run.verdict.why


@pytest.mark.conformance
def test_every_shipped_pattern_and_service_opens():
    shutil.copytree(EXAMPLES, "examples")
    documents = {str(file): tomli.loads(file.read_text()) for file in Path("examples").rglob("*.toml")}
    examples = [name for name, keys in documents.items() if "system" in keys and "release" not in keys]
    for name in [*experiment_names(), *examples]:
        try:
            assert Game(name, [], on_processes=False).plan.experiment.faults == []
        except ChaosctlError as error:
            if not re.search("an application cannot be played|[Ii]nstall", str(error)):
                raise


def game_after(*commands):
    game = Game("raft", ["workload.rate=10"], on_processes=False)
    for number, command in enumerate(commands, 1):
        game.make_move(PlayerCommand(*command), number * NS_PER_S, NO_ROWS)
    return game


WITHOUT_EFFECT = {
    "n1 is down already": [("crash", ["n1"]), ("pause", ["n1"])],
    "n2 is paused already": [("pause", ["n2"]), ("pause", ["n1", "n2"])],
    "n1 is slow already": [("slow", ["n1"]), ("slow", ["n1"])],
    "no message would be lost": [("crash", ["n1"]), ("isolate", ["n1"])],
    "already cut": [("isolate", ["n1"]), ("cut", ["n2", "n1"])],
    "two ends": [("cut", ["n1"])],
    "No other node": [("split", ["n1", "n2", "n3", "n4", "n5"])],
    "No fault is active": [("crash", ["n1"]), ("heal",), ("heal",)],
    "No chosen node is down": [("crash", ["n1"]), ("restart", ["n2"])],
    "already armed": [("arm", ["n1"], "message vote")] * 2,
    "of n2 is already armed": [("arm", ["n2"], "message vote"), ("crash", ["n1", "n2"])],
    "choose a step": [("arm", ["n1"], "nothing")],
    "needs a running node among n1": [("crash", ["n1"]), ("operate", ["n1"], "campaign")],
    "load is already off": [("load-off",), ("load-off",)],
    "the one node that should receive": [("send", ["n1", "n2"], "read", 0)],
    "write takes": [("send", ["n1"], "write", 7)],
    "takes \\[key, value": [("send", ["n1"], "write", [[1], 7])],
    "null cannot be sent": [("send", ["n1"], "write", [0, None])],
    "true cannot be sent": [("send", ["n1"], "read", True)],
    "not in flight": [("drop", [], "", 1)],
    "no node n9": [("crash", ["n9"])],
}


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(("why", "commands"), WITHOUT_EFFECT.items(), ids=WITHOUT_EFFECT)
def test_a_move_without_effect_is_refused(why, commands):
    game = game_after(*commands[:-1])
    with pytest.raises(MoveRefused, match=why):
        game.make_move(PlayerCommand(*commands[-1]), 9 * NS_PER_S, NO_ROWS)
    assert len(game.moves) == len(commands) - 1


def test_the_file_has_each_fault_with_its_times_but_no_crash_that_waited_in_vain():
    game = game_after(
        ("pause", ["n2"]), ("crash", ["n2"]), ("restart",), ("crash", ["n2"]), ("arm", ["n1"], "message vote")
    )
    assert game.tables(game.moves, [], until_ns=9 * NS_PER_S).faults == [
        {"name": "pause-n2", "kind": "pause", "target": "n2", "at": "1.001s", "duration": "1s"},
        {"name": "crash-n2", "kind": "crash", "target": "n2", "at": "2.001s", "duration": "1s"},
        {"name": "crash-n2-2", "kind": "crash", "target": "n2", "at": "4.001s"},
    ]


def test_a_move_after_a_rewind_replaces_the_later_ones():
    game = game_after(("crash", ["n1"]), ("restart",), ("crash", ["n2"]))
    game.make_move(PlayerCommand("slow", ["n3"]), 1500 * NS_PER_MS, NO_ROWS)
    assert [(each["name"], "duration" in each) for each in game.tables(game.moves, []).faults] == [
        ("crash-n1", False),
        ("slow-n3", False),
    ]


@pytest.mark.conformance
def test_a_simulation_that_begins_in_the_middle_of_a_move_still_catches_up(monkeypatch):
    make_move = Game.make_move
    monkeypatch.setattr(Game, "make_move", lambda *arguments: (make_move(*arguments), time.sleep(0.1))[0])
    with simulating("raft") as engine:
        go_to(engine, 30_000)
        engine.move(PlayerCommand("slow", ["n2"]))
        wait_for(lambda: engine.advance() or engine.forecast)  # Nothing is left to simulate.
        engine.move(PlayerCommand("crash", ["n1"]))
        go_to(engine, 30_100)


@pytest.mark.thorough
@pytest.mark.parametrize("is_undone", [False, True])
def test_a_game_ends_at_a_busy_loop_unless_its_move_is_undone(monkeypatch, is_undone):
    run_load = GameSimulation.run_load

    def hit_limit():
        raise SimulationLimitError("n1 never waited")

    async def run_until_limit(simulation, conductor):
        if simulation.moves:
            conductor.clock.call_at(3 * NS_PER_S, hit_limit)
        await run_load(simulation, conductor)

    monkeypatch.setattr(GameSimulation, "run_load", run_until_limit)
    with simulating("single") as engine:
        go_to(engine, 2000)
        engine.move(PlayerCommand("crash", ["n1"]))
        wait_for(lambda: engine._newest.has_hit_limit)
        if is_undone:
            engine.control(PlaybackControl("undo"))
        engine.now_ns = 3 * NS_PER_S
        engine.advance()
        assert engine.is_over != is_undone


@pytest.mark.thorough
def test_a_move_is_refused_until_a_client_was_served():
    with simulating("raft") as engine:
        go_to(engine, 0)
        with pytest.raises(MoveRefused, match="still starting"):
            engine.move(PlayerCommand("crash", ["n1"]))


@pytest.mark.thorough
def test_the_game_of_a_users_pattern_is_saved_beside_it_and_overwrites_nothing():
    shutil.copytree(EXAMPLES / "chain", "chain")
    with simulating("chain/chain.py", "seed=1") as engine:  # A few other seeds hit the bug of this example.
        Path("chain/chain-played.toml").write_text("mine")
        go_to(engine, 1000)
        engine.move(PlayerCommand("pause", ["n2"]))
    assert read_run(engine.finish()).verdict.verdict == "pass"
    assert Path("chain/chain-played.toml").read_text() == "mine"
    saved = Path("chain/chain-played-2.toml").read_text()
    assert 'pattern = "chain.py"' in saved
    assert str(Path.cwd()) not in saved


def test_set_wins_over_the_defaults_of_a_game():
    game = Game("raft", ["workload.rate=50", "network.latency=2ms"], on_processes=False)
    assert game.conditions(0) == "simulation, 50 operations/s, links of 2 ms"


def test_a_key_that_the_moves_decide_cannot_be_set():
    with pytest.raises(BadInput, match="--set duration: a game sets that itself"):
        Game("raft", ["duration=9s"], on_processes=False)


def test_the_slower_links_of_a_game_never_outlast_a_timeout():
    assert "links of" not in Game("failover/lease", [], on_processes=False).conditions(0)


THRESHOLDS = 'expect.thresholds = [{ metric = "availability", min = "99%" }]'


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("line", "overrides"), [(THRESHOLDS, []), ("", [THRESHOLDS.replace(" = ", "=")])])
def test_what_a_user_asks_of_the_system_holds_in_the_game_too(line, overrides):
    Path("mine.toml").write_text(f'grace = "3s"\nsystem.pattern = "single"\n{line}')
    with simulating("mine.toml", "seed=1", *overrides) as engine:
        go_to(engine, 1000)
        engine.move(PlayerCommand("crash", ["n1"]))
        assert wait_for(lambda: engine.forecast).verdict == "fail"
    assert "availability" in read_run(engine.finish()).verdict.why
    assert 'grace = "3s"' in Path("mine-played.toml").read_text()


def test_a_game_is_saved_even_if_its_pattern_is_gone():
    shutil.copytree(EXAMPLES / "chain", "chain")
    engine = Simulated(Game("chain/chain.py", [], on_processes=False), Path("results"))
    engine.game.make_move(PlayerCommand("pause", ["n2"]), NS_PER_S, NO_ROWS)
    Path("chain/chain.py").unlink()
    with pytest.raises(RunError, match=r"is in chain/chain-played\.toml"):
        engine.play()
    assert "pause-n2" in Path("chain/chain-played.toml").read_text()


def test_an_application_is_refused_with_the_command_that_tests_it():
    with pytest.raises(BadInput, match=r"an application cannot be played.*chaosctl explore"):
        Game(str(EXAMPLES / "tickets" / "tickets.toml"), [], on_processes=False)


def test_a_release_is_refused():
    with pytest.raises(BadInput, match="a release cannot be played"):
        Game(str(EXAMPLES / "contacts" / "expand.toml"), [], on_processes=False)


@pytest.mark.thorough
def test_the_timeline_of_a_game_shows_the_downtime_of_its_report():
    with simulating("single") as engine:
        go_to(engine, 1000)
        engine.move(PlayerCommand("pause", ["n1"], ""))
        go_to(engine, 2500)
        engine.move(PlayerCommand("heal", [], ""))
        go_to(engine, 4000)
        picture = Painter(engine.game.plan, engine.game.info).picture(engine.rows, engine.now_ns, NS_PER_S)
    run = read_run(engine.finish())
    assert 1 < run.metrics.value("downtime") < 1.6
    downtime = measured_text(run, "downtime", run.metrics.find("downtime"))
    shortest = downtime.partition("–")[0]  # The upper bound of a report also allows for gaps without requests.
    assert any(f" {shortest}–" in text for _, text, _ in picture.timeline)


@pytest.mark.conformance
def test_the_card_names_a_loss_that_shows_only_when_the_faults_heal():
    with simulating("split-brain/no-quorum") as engine:
        go_to(engine, 1000)
        engine.move(PlayerCommand("split", ["n1", "n5"], ""))
        go_to(engine, 2000)
        assert wait_for_verdict(engine) == "fail"
        [red] = [line.text for line in card_of(engine).lines if line.is_anomaly]
        lost = engine.forecast.damage[0].amount
        assert f"{lost} acknowledged write" in red
        assert f"{lost} acknowledged write" in engine.forecast.answer


@pytest.mark.conformance
def test_a_threshold_counts_as_soon_as_the_moves_can_measure_it():
    Path("mine.toml").write_text("""
        system = { pattern = "raft", nodes = 3 }
        faults = [{ kind = "crash", target = "leader", at = "1s" }]
        expect.thresholds = ["failover-time <= 1ms"]
    """)
    with simulating("mine.toml", "seed=1") as engine:
        assert "cannot measure a threshold on failover-time" in engine.game.text_without_moves()
        go_to(engine, 1000)
        engine.move(
            PlayerCommand("crash", [[row.node for row in engine.rows.events if row.event == "became_leader"][-1]])
        )
    assert "failover-time" in read_run(engine.finish()).verdict.why


@pytest.mark.thorough
def test_turning_the_load_off_keeps_the_data_so_far():
    with simulating("tcc", "workload.rate=10") as engine:
        go_to(engine, 1000)
        engine.move(PlayerCommand("load-off"))
        before = [row.value for row in engine.rows.operations if row.type == "invoke" and row.time <= engine.now_ns]
        go_to(engine, 4000)
        balances = {
            cell.key: int(cell.text) for node in ("n2", "n3") for cell in engine.view().snapshots[node].items[0].cells
        }
    assert [row.value for row in engine.rows.operations if row.type == "invoke"] == before
    paid = sum(each["amount"] * (1 if each["from"] == "a0" else -1) for each in before)
    assert balances == {"a0": 100 - paid, "a1": 100 + paid} != {"a0": 100, "a1": 100}


NOTES = """
from chaosctl import Countdown, Log, Pattern, Role, Table, Value
from chaosctl.patterns.replication.key_value import Write, WriteOk


class Notes(Role):
    async def start(self):
        self.count = 0

    def variables(self):
        return {
            "in memory": self.count,
            "last": Value("last"),
            "keys": Table("key/", int, lambda value: value + 1),
            "log": Log("log/", committed=[1]),
            "hesitation": Countdown(self.on_write),
        }

    async def on_write(self, write: Write):
        self.count += 1
        self.store.put(f"key/{write.key}", write.value)
        self.store.put(f"log/{self.count}", write.value)
        self.store.put("last", write.value)
        await self.sleep(0.1)
        await self.store.sync()
        await self.reply(write, WriteOk())


GAME = ("system.nodes=1", "workload.rate=0")
NOTES = Pattern("notes", "", {"notes": Notes}, ("key-value",), ("linearizable",), game=GAME)
"""


@pytest.mark.thorough
def test_a_users_pattern_shows_what_is_not_on_disk_and_what_a_crash_leaves():
    def shown():
        items = engine.view().snapshots["n1"].items
        return {item.name: [(cell.key, cell.text, cell.is_unsynced) for cell in item.cells] for item in items}

    Path("notes.py").write_text(NOTES)
    with simulating("notes.py") as engine:
        for time_ms, value in ((0, 7), (500, 8)):
            go_to(engine, time_ms)
            engine.move(PlayerCommand("send", [], "write", ["k", value]))
        go_to(engine, 550)
        assert shown() == {
            "in memory": [("", "2", False)],
            "last": [("", "8", True)],
            "keys": [("k", "9", True)],
            "log": [(1, "7", False), (2, "8", True)],
        }
        assert engine.view().snapshots["n1"].timeouts == [("hesitation", 511 * NS_PER_MS, 611 * NS_PER_MS)]

        engine.move(PlayerCommand("crash", ["n1"]))
        go_to(engine, 560)
        assert shown() == {"last": [("", "7", False)], "keys": [("k", "8", False)], "log": [(1, "7", False)]}
        engine.control(PlaybackControl("stop", 0.3))
        go_to(engine, 300)
        assert shown()["in memory"] == [("", "1", False)]


def test_no_run_or_sweep_pays_for_the_data_of_a_game(monkeypatch):
    monkeypatch.setattr("chaosctl.node.node.VariableRecorder", None)
    assert api.run("tcc", simulate=True, overrides={"workload.rate": 5, "expect.thresholds": []}).verdict != "fail"


@pytest.mark.thorough
def test_a_remedy_with_fewer_roles_keeps_each_account_on_its_node():
    with simulating("tcc", "workload.rate=0") as engine:
        engine.move(PlayerCommand("isolate", ["n3"]))
        engine.move(PlayerCommand("send", [], "transfer", {"from": "a0", "to": "a1", "amount": 30}))
        go_to(engine, 3000)
        try_remedy(engine, "with an outbox")
        assert tables_in(engine.view().snapshots)["balances"] == {"n2": {"a0": "70"}, "n3": {"a1": "100"}}
        assert card_of(engine).lines == [("170 in the accounts + 30 in flight = 200.", False)]


def test_a_remedy_drops_the_options_of_the_mode_that_it_leaves():
    game = Game("primary-backup/automatic-crash", ["system.options.failure_timeout=200ms"], on_processes=False)
    cured = with_remedy(game, remedies_of(game)["with manual failover"])
    assert plan_of_costs(cured).experiment.system.options == {"failover": "manual"}


@pytest.mark.thorough
def test_a_broken_variant_is_cured_by_the_correct_protocol():
    with simulating("split-brain", "system.options.quorum=majority") as engine:
        assert remedies_of(engine.game) == {}
    game = Game("leader-workers/no-fencing", [], on_processes=False)
    [remedy] = remedies_of(game).values()
    assert plan_of_costs(game.file).experiment.system.broken
    assert not plan_of_costs(with_remedy(game, remedy)).experiment.system.broken
