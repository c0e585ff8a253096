"""A former name is rejected wherever a user can write it, and the error says what it is now called."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.library import experiment_names
from chaosctl.experiment.load import load
from chaosctl.experiment.renames import RENAMES
from chaosctl.experiment.suggestions import SYNONYMS
from chaosctl.node.vocabulary import message_types
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

pytestmark = pytest.mark.thorough

CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"

RAFT = 'system.pattern = "raft"\n'
OUTBOX = 'system.pattern = "outbox"\n'
XA = 'system.pattern = "two-phase-commit"\n'
SERVICE = """system.service.start = "./store {port}"
system.service.operations.read = { get = "/{key}" }
system.service.operations.write = { put = "/{key}", body = "{value}" }
"""

SETTINGS = {
    "check": ['expect.checks=["OLD"]', 'expect={ verdict = "fail", violates = ["OLD"] }'],
    "metric": ['expect.thresholds=["OLD < 1"]', 'expect.thresholds=[{ metric = "OLD", max = 1 }]', 'highlight=["OLD"]'],
    "option": ["system.options.OLD=1", 'system.OLD="1s"', 'swarm={ "system.options.OLD" = [1, 2] }'],
    "variant": ['system.broken="OLD"'],
    "role": [
        "system.roles.OLD=1",
        'system.roles.OLD=["n1"]',
        'faults=[{ kind = "crash", target = "OLD" }]',
        'faults=[{ kind = "crash", target.random = "OLD" }]',
        'faults=[{ kind = "loss", from = "OLD" }]',
        'faults=[{ kind = "partition", groups = [["OLD"], ["n1"]] }]',
        'faults=[{ kind = "crash", when.failpoint = "OLD.begin:pre" }]',
    ],
    "message": [
        'faults=[{ kind = "crash", target = "n1", when.message = "OLD" }]',
        'faults=[{ kind = "loss", message = "OLD" }]',
    ],
}
"""Where a file can have each kind of name. Each text is both a line of TOML and a value of `--set`."""

KEY_SETTINGS = {
    "answer": (SERVICE, 'system.service.leader={ get = "/", answer = "term" }'),
    "leave_out": (SERVICE, 'system.service.actions.wipe={ post = "/wipe", leave_out = true }'),
    "why": (RAFT, 'expect.why="it needs real time"'),
    "pinned": (RAFT + "workload.sticky = false\n", "workload.pinned=true"),
    "point": (RAFT, 'faults=[{ kind = "crash", when.point = "voter.vote:pre" }]'),
    "stepwise": (SERVICE, "stepwise=true"),
    "hot": (XA, "workload.options.hot=1"),
    "stand": (RAFT, 'faults=[{ kind = "operator", target = "n1", command = "stand" }]'),
    "statement": ('system.pattern = "split-brain"\n', 'workload.script=[{ at = "1s", f = "statement" }]'),
    "participant.local": (OUTBOX, 'faults=[{ kind = "crash", when.failpoint = "participant.local:pre" }]'),
    "participant.mark": (OUTBOX, 'faults=[{ kind = "crash", when.failpoint = "participant.mark:pre" }]'),
    "resource-manager.work": (XA, 'faults=[{ kind = "crash", when.failpoint = "resource-manager.work:pre" }]'),
    "takeover": (RAFT, 'faults=[{ kind = "crash", target = "leader", until = "takeover" }]'),
}

COMMANDS = {
    "check": ["list checks OLD", "check history.edn --check OLD"],
    "metric": ["list metrics OLD", "compare raft paxos --metric OLD"],
    "pattern": [
        *("list patterns OLD", "list experiments OLD", "run OLD", "verify OLD", "new OLD"),
        *("new a.toml --pattern OLD", "validate raft --set system.pattern=OLD"),
    ],
}


def rows(*kinds):
    """Return (kind, former name, new name) for each new name of these kinds."""
    found = []
    for kind in kinds:
        for old, names in RENAMES[kind].items():
            found += [(kind, old, new) for new in names]
    return found


def hint(new):
    return rf'is now called ("[^"]+" or )*"{new}"'


def names_in(pattern_name, kind):
    pattern = load_pattern(pattern_name)
    if kind == "message":
        return message_types(pattern.all_role_classes())
    return {"option": pattern.options.__struct_fields__, "variant": pattern.broken, "role": pattern.roles}[kind]


def assert_rejected(text, setting, new):
    with pytest.raises(BadInput, match=hint(new)):
        load(text + setting, catalogue())
    with pytest.raises(BadInput, match=hint(new)):
        load(text, catalogue(), overrides=[setting])


def error_of(command):
    result = CliRunner().invoke(app, command.split())
    assert isinstance(result.exception, BadInput) or result.exit_code == 2, command
    return f"{result.output} {result.exception}"


@pytest.mark.parametrize(("kind", "old", "new"), rows("check", "metric"))
def test_a_former_check_or_metric_is_rejected(kind, old, new):
    assert new in (catalogue().all_checks if kind == "check" else catalogue().dimensions_by_metric())
    for setting in SETTINGS[kind]:
        assert_rejected(RAFT, setting.replace("OLD", old), new)


@pytest.mark.parametrize(("kind", "old", "new"), rows("option", "variant", "role", "message"))
def test_a_former_name_is_rejected_in_each_pattern_with_the_new_one(kind, old, new):
    patterns = [name for name in PATTERNS if new in names_in(name, kind)]
    if (old, new) == ("answers-first", "ack-before-fsync"):
        patterns.remove("primary-backup")  # It has both new names, and this one was called acknowledges-first.
    assert patterns
    for name in patterns:
        for setting in SETTINGS[kind]:
            assert_rejected(f'system.pattern = "{name}"\n', setting.replace("OLD", old), new)


@pytest.mark.parametrize(("old", "new"), [row[1:] for row in rows("key", "value", "command", "operation", "failpoint")])
def test_a_former_key_or_value_is_rejected(old, new):
    assert_rejected(*KEY_SETTINGS[old], new)


def test_a_former_option_of_a_workload_is_rejected():
    assert_rejected('system.pattern = "split-brain"\n', "workload.options.opening=5", "balance")


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("kind", ["pattern", "metric", "check"])
def test_commands_reject_a_former_name(kind):
    Path("history.edn").write_text("[]")
    for _, old, new in rows(kind):
        for command in COMMANDS[kind]:
            assert re.search(hint(new), error_of(command.replace("OLD", old))), command


def test_a_former_experiment_is_rejected():
    for _, old, new in rows("experiment"):
        assert new in experiment_names()
        assert re.search(hint(new), error_of(f"run {old}"))


def test_an_experiment_that_was_named_after_a_former_name_is_rejected():
    for _, old, new in rows("pattern", "variant"):
        for name in experiment_names():
            if new in name.split("/"):
                assert re.search(hint(name), error_of(f"run {name.replace(new, old)}"))


def test_a_search_gives_the_new_name_whether_or_not_it_finds_something():
    assert re.search(hint("worker-fencing"), error_of("list obedience"))
    assert re.search(hint("leader-changes"), CliRunner().invoke(app, ["list", "elections"]).stdout)


def test_a_table_without_the_new_key_gives_no_hint():
    assert "now called" not in error_of("validate raft --set network.limit=1")


def test_no_synonym_repeats_or_reverses_a_rename():
    for kind, old, new in rows(*RENAMES):
        assert old.replace("_", "-") not in SYNONYMS.get(new, "").split()
        if kind != "role":  # Two-phase commit keeps the names of XA.
            assert new.replace("_", "-") not in SYNONYMS.get(old, "").split()


def test_the_changelog_has_the_same_table():
    table = {}
    for kind, old, names in re.findall(r"(?m)^\| (\w+) \| `(.+?)` \| (.+) \|$", CHANGELOG.read_text(encoding="utf-8")):
        table.setdefault(kind, {})[old] = re.findall(r"`(.+?)`", names)
    assert table == RENAMES
