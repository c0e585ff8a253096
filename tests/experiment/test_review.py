"""The file of a design review: how its designs are merged, and that each mistake names its line and its design."""

import re
from pathlib import Path

import jsonschema
import pytest
import tomli

from chaosctl.cli.schema import schema
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.review import load_review
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.compare.review_rows import load_rows
from chaosctl.support.errors import BadInput, ExitCode
from tests.cli.commands import chaosctl

REVIEW = """\
disk.sync = "1ms"
expect.thresholds = ["downtime < 5s"]
faults = [
  { name = "leader", kind = "crash", target = "leader", duration = "4h", per_year = 0.5 },
  { name = "node", kind = "pause", target = "n2", duration = "30m", per_year = 4 },
]
system = { pattern = "primary-backup", options = { mode = "asynchronous", lag = "1s" } }
[designs.cold]
system = { operator_delay = "15m", options.lag = "5m" }
[designs.warm]
disk.sync = "2ms"
"""


def write(old="", new="", name="store.toml"):
    assert old in REVIEW
    Path(name).write_text(REVIEW.replace(old, new, 1), encoding="utf-8")
    return name


def test_the_tables_of_a_design_merge_and_its_other_values_replace():
    review = load_review(write(), catalogue())
    cold, warm = review.designs
    assert cold.data["system"]["options"] == {"mode": "asynchronous", "lag": "5m"}
    assert (cold.operator_delay_s, cold.experiment.disk.sync, cold.experiment.rate) == (900, 0.001, 20)
    assert (warm.operator_delay_s, warm.experiment.disk.sync, warm.experiment.system.options["lag"]) == (None, 0.002, 1)
    assert [(fault.name, fault.per_year, fault.duration_s) for fault in review.faults] == [
        ("leader", 0.5, 4 * 3600),
        ("node", 4, 1800),
    ]


def test_an_override_wins_over_every_design_unless_it_names_one():
    overrides = ["disk.sync=7ms", "designs.cold.system.operator_delay=1m", "faults[1].per_year=9"]
    review = load_review(write(), catalogue(), overrides)
    assert [(each.experiment.disk.sync, each.operator_delay_s) for each in review.designs] == [
        (0.007, 60),
        (0.007, None),
    ]
    assert review.faults[1].per_year == 9


@pytest.mark.rows(quick=5)
@pytest.mark.parametrize(
    ("old", "new", "line", "words"),
    [
        ("options.lag", "options.lagg", 9, ["design cold", '"lag"']),
        ("operator_delay", "operater_delay", 9, ["design cold", '"operator_delay"']),
        ('"15m"', "15", 9, ["design cold", "duration"]),
        ('"2ms"', '"2"', 11, ["design warm", "duration"]),
        ('"1ms"', '"1"', 1, ["design cold"]),
        ("downtime", "downtme", 2, ["every design", '"downtime"']),
        ("designs.warm", "design.warm", 10, ['"designs"']),
        ("per_year = 4", "peryear = 4", 5, ['"per_year"']),
        (", per_year = 4", "", 5, ["per_year", "missing"]),
        ("per_year = 4", "per_year = 0", 5, ["above 0"]),
        ("per_year = 4", "per_year = 17533", 5, ["per_year", "longer than a year"]),
        ("per_year = 4", "per_year = 17531", 5, ["per_year", "together"]),
        ("per_year = 4", "per_year = 1e308", 5, ["per_year", "longer than a year"]),
        ("per_year = 4", "per_year = inf", 5, ["per_year"]),
        ("per_year = 4", "per_year = nan", 5, ["per_year"]),
        ("per_year = 4", f"per_year = {10**400}", 5, ["per_year"]),
        ('"30m"', '"9000h"', 5, ["duration"]),
        ("per_year = 4", 'per_year = "1/5"', 5, ["0.2"]),
        ("designs.warm", "designs.raft-2.1", 10, ['"raft-2.1"']),
        ("designs.warm", "designs.mysql-8.0.36", 10, ['"mysql-8.0.36"']),
        ("designs.warm", "designs.raft.big", 10, ['"raft.big"']),
        ('disk.sync = "2ms"', 'network.regions = { a = ["n1"], us.east = ["n2"] }', 11, ['"us.east"']),
        ('name = "node", ', "", 5, ["name", "missing"]),
        ('duration = "30m", ', "", 5, ["duration", "missing"]),
        ("per_year = 4", 'per_year = 4, at = "1s"', 5, ["no effect"]),
        ('disk.sync = "2ms"', 'duration = "9s"', 11, ["design warm", "no effect"]),
        ('disk.sync = "2ms"', "expect.thresholds = []", 11, ["designs.warm", "same for all"]),
        ('disk.sync = "2ms"', 'system.service.use = "etcd"', 11, ["design warm", "simulated"]),
    ],
)
def test_a_mistake_gives_one_error_at_its_line(old, new, line, words):
    with pytest.raises(BadInput) as raised:
        load_review(write(old, new), catalogue())
    (error,) = raised.value.diagnostics
    assert (error.file, error.line) == ("store.toml", line)
    assert all(word in f"{error.path}: {error.what}" for word in words), error


@pytest.mark.parametrize(
    ("old", "new", "spelling"),
    [
        ("per_year = 4", "per_year = 1/5", "Write 0.2."),
        ("per_year = 4", "per_year = 2 * 12", "Write 24."),
        ("per_year = 4", "per_year = 1/0", "one number"),
        ("per_year = 4", "per_year = 4/year", "one number"),
        ("designs.warm", "designs.冷备", 'designs."冷备"'),
        ("designs.warm", "designs.hot standby.network", 'designs."hot standby".network'),
        ('disk.sync = "2ms"', 'network.regions = { a = ["n1"], 上海 = ["n2"] }', '"上海"'),
        ('disk.sync = "2ms"', "[designs]\nraft+lease.system.nodes = 3", '"raft+lease".system.nodes'),
    ],
)
def test_what_is_not_toml_gets_the_right_spelling(old, new, spelling):
    with pytest.raises(BadInput, match=re.escape(spelling)):
        load_file(write(old, new), catalogue())


def test_the_name_of_a_service_with_a_dot_gets_its_quotes():
    with pytest.raises(BadInput, match=r'quotes: "api\.v2"'):
        load('[system.services.api.v2]\nstart = ["./api"]', catalogue())


def test_an_operator_needs_a_pattern_with_a_failover_command():
    overrides = ['system={ pattern = "eventual", operator_delay = "1m" }', "faults[0].target=n1"]
    with pytest.raises(BadInput, match=r"operator_delay.*no effect"):
        load_review(write(), catalogue(), overrides)


@pytest.mark.parametrize(
    ("files", "varied", "names"),
    [
        (["store.toml"], ["workload.rate=5,9"], ["cold rate=5", "cold rate=9", "warm rate=5", "warm rate=9"]),
        (["store.toml"], ["designs.warm.disk.sync=3ms,4ms"], ["cold", "warm sync=3ms", "warm sync=4ms"]),
        (["store.toml", "other.toml"], [], ["store cold", "warm", "other cold", "hot"]),
    ],
)
def test_several_files_and_varied_values_make_rows(files, varied, names):
    write()
    write("warm", "hot", "other.toml")
    assert [design.name for design in load_rows(files, varied, []).designs] == names


@pytest.mark.parametrize(("old", "new"), [('"4h"', '"5h"'), ("< 5s", "< 6s")])
def test_all_rows_need_the_same_faults_and_budget(old, new):
    with pytest.raises(BadInput, match="need the same"):
        load_rows([write(), write(old, new, "other.toml")], [], [])


@pytest.mark.parametrize("command", ["run", "sweep", "explore", "verify"])
def test_a_command_for_one_experiment_names_compare(command):
    error = chaosctl(f"{command} {write()}").exception
    assert isinstance(error, BadInput)
    assert "chaosctl compare store.toml" in str(error)


def test_validate_lists_the_designs_and_the_faults():
    result = chaosctl(f"validate {write()}")
    assert result.exit_code == ExitCode.PASSED
    assert {"cold", "warm", "leader", "node"} <= set(result.output.split())
    assert "4 h" in result.output
    assert "15 min" in result.output


@pytest.mark.thorough
def test_an_editor_accepts_a_review_and_rejects_an_unknown_key_in_a_design():
    validator = jsonschema.Draft202012Validator(schema(catalogue()))
    assert validator.is_valid(tomli.loads(REVIEW))
    assert not validator.is_valid(tomli.loads(REVIEW.replace("operator_delay", "delay")))
