"""Loading valid and invalid files. The exact error messages are tested in test_worst_files.py.

The fixture `catalogue`, in `conftest.py`, has toy patterns and faults. `real_catalogue()` has the built-in ones.
"""

from dataclasses import replace

import pytest
import tomli
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import SystemTable
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.toml.diagnostics import MAX_DIAGNOSTICS
from chaosctl.experiment.toml.parsing import MAX_FILE_BYTES
from chaosctl.experiment.toml.positions import locate, path_text
from chaosctl.experiment.values import toml_assignments, toml_text
from chaosctl.runner.catalogue import catalogue as real_catalogue
from chaosctl.support.errors import BadInput
from tests.experiment.conftest import MINIMAL_EXPERIMENT, Proposer

MAX_FAULTS = 500

VALID_EXPERIMENT = """\
name = "split"
duration = "20s"

[system]
pattern = "toy-election"
nodes = 5
[system.options]
heartbeat_interval = "20ms"
pauses = ["1s", "2m"]

[[network.links]]
from = "n1"
to = "c2"
latency = { distribution = "lognormal", median = "1ms", sigma = 2 }  # Usually quick.

[[faults]]
kind = "crash"
target = ["leader", "n2"]
when = { message = "append_entries", from = "leader", nth = 3 }
restart_after = "2s"

[[faults]]
name = "split"
kind = "partition"
at = { random = ["1s", "2s"] }
duration = "5s"
groups = [["leader", "random"], ["rest"]]
"""


def write_experiment(pattern="toy-election", *, system=None, **tables):
    """Return the TOML of a 10 s experiment with this pattern, more keys of `[system]`, and more tables."""
    data = {"name": "x", "duration": "10s", "system": {"pattern": pattern, **(system or {})}, **tables}
    return "\n".join(toml_assignments(data))


def find_errors(text, catalogue, overrides=()):
    """Return the errors of a file. A valid file has none."""
    try:
        load(text, catalogue, overrides=overrides)
    except BadInput as error:
        return error.diagnostics
    return []


def find_error_paths(text, catalogue):
    return [error.path for error in find_errors(text, catalogue)]


# Valid files.


def test_valid_file_loads_with_durations_in_seconds(catalogue):
    experiment = load(VALID_EXPERIMENT, catalogue)
    crash, split = experiment.faults
    assert experiment.system.options == {"heartbeat_interval": 0.02, "pauses": [1.0, 120.0]}
    assert (crash.restart_after, crash.when.source, crash.when.nth) == (2.0, "leader", 3)
    assert (split.at, split.groups) == ((1.0, 2.0), [["leader", "random"], ["rest"]])
    assert experiment.network.links[0].latency.median == 0.001


@pytest.mark.parametrize(
    "text", ["\ufeff" + VALID_EXPERIMENT, VALID_EXPERIMENT.replace("\n", "\r\n")], ids=["byte order mark", "CRLF"]
)
def test_files_from_windows_editors_are_accepted(text, catalogue):
    assert load(text.encode(), catalogue) == load(VALID_EXPERIMENT, catalogue)


@pytest.mark.parametrize("point", ["voter.vote:pre", "n1/voter.send.request_vote:post#2"])
def test_point_may_name_node_and_occurrence(point, catalogue):
    text = write_experiment(faults=[{"kind": "crash", "target": "n1", "when": {"failpoint": point}}])
    assert load(text, catalogue).faults[0].when.failpoint == point


def test_a_command_may_send_any_message(catalogue):
    text = """
        name = "x"
        duration = "5s"
        system.command = ["./node"]
        workload.kind = "register"
        faults = [{ kind = "crash", target = "random", when = { message = "whatever" } }]
    """
    assert load(text, catalogue).system.command == ["./node"]


# Each mistake is reported, and only once.


def test_misspelt_kind_hides_no_error_in_the_keys_of_all_faults(catalogue):
    text = write_experiment(faults=[{"kind": "crahs", "target": "leadr", "at": 2, "restart_after": "1s"}])
    assert find_error_paths(text, catalogue) == ["faults[0].kind", "faults[0].target", "faults[0].at"]


def test_misspelt_pattern_hides_no_error_that_any_pattern_would_have(catalogue):
    text = write_experiment("toy-elections", system={"nodes": "x", "options": {"heartbeat_interval": "fast"}})
    assert find_error_paths(text, catalogue) == ["system.pattern", "system.nodes"]


def test_fault_that_is_no_table_does_not_shift_the_errors_of_later_ones(catalogue):
    text = write_experiment(faults=["crash", {"kind": "crash", "target": "n9"}])
    assert find_error_paths(text, catalogue) == ["faults[0]", "faults[1].target"]


def test_invalid_nodes_cause_no_target_errors(catalogue):
    text = write_experiment(system={"nodes": "seven"}, faults=[{"kind": "crash", "target": "n7"}])
    assert find_error_paths(text, catalogue) == ["system.nodes"]


def test_errors_are_in_file_order(catalogue):
    text = """\
        name = "x"
        duration = "10s"
        system = { pattern = "toy-election", nodes = 0 }
        expect.verdict = "maybe"
        workload.kind = "bank"
    """
    assert [error.line for error in find_errors(text, catalogue)] == [3, 4, 5]


@pytest.mark.conformance
def test_errors_beyond_the_limit_are_only_counted(catalogue):
    unknown_keys = [f"nonsense_{number} = 1" for number in range(5000)]

    *listed_errors, summary = find_errors(MINIMAL_EXPERIMENT + "\n".join(unknown_keys), catalogue)

    assert len(listed_errors) == MAX_DIAGNOSTICS == 100
    assert f"{len(unknown_keys) - MAX_DIAGNOSTICS} more" in summary.what


# Options.


@pytest.mark.parametrize(
    ("pattern", "options", "workload", "path"),
    [
        pytest.param(
            "raft", {"retry_interval": "0s"}, {}, "system.options.retry_interval", id="retries without a pause"
        ),
        pytest.param("raft", {"snapshot": -1}, {}, "system.options.snapshot", id="negative count"),
        pytest.param("lease", {"drift": 1.0}, {}, "system.options.drift", id="drift of 100 %"),
        pytest.param("two-phase-commit", {"backend": []}, {}, "system.options.backend", id="no backend"),
        pytest.param("quorum-register", {"w": 4}, {}, "system.options.w", id="quorum of 4 among 3 replicas"),
        pytest.param("raft", {}, {"options": {"keys": 0}}, "workload.options.keys", id="no keys"),
        pytest.param("raft", {}, {"options": {"reads": 2.0}}, "workload.options.reads", id="share above 1"),
        pytest.param(
            "saga", {"accounts": 4}, {"options": {"accounts": 5}}, "workload.options.accounts", id="too few accounts"
        ),
        pytest.param("saga", {"customers": 2}, {"kind": "order"}, "system.options", id="orders without items"),
    ],
)
def test_unworkable_options_are_rejected(pattern, options, workload, path):
    text = write_experiment(pattern, system={"options": options}, workload=workload)
    assert find_error_paths(text, real_catalogue()) == [path]


def test_a_huge_number_of_nodes_is_rejected_before_each_gets_a_name(catalogue):
    with pytest.raises(BadInput, match="must be from 1 to 100 nodes"):
        load(MINIMAL_EXPERIMENT, catalogue, overrides=["system.nodes=1000000"])
    assert len(SystemTable(nodes=1_000_000).node_names()) == 100


def test_reversed_range_is_rejected():
    text = write_experiment("raft", system={"options": {"election_timeout_max": "1ms"}})
    with pytest.raises(BadInput, match="election_timeout_min must not be above election_timeout_max"):
        load(text, real_catalogue())


def test_list_of_durations_is_no_timeout(catalogue):
    timeouts = Timeouts(load(MINIMAL_EXPERIMENT, catalogue), catalogue.load_pattern("toy-election"))
    assert timeouts.seconds_by_option == {"heartbeat_interval": 0.05}


# Faults.


@pytest.mark.parametrize(
    ("pattern", "target"),
    [("toy-election", "leader"), ("toy-election", "n3"), ("toy-consensus", "acceptor"), ("toy-consensus", "minority")],
)
def test_target_may_be_the_leader_a_node_a_role_or_a_choice(pattern, target, catalogue):
    text = write_experiment(pattern, faults=[{"kind": "crash", "target": target}])
    assert load(text, catalogue).faults[0].target == target


@pytest.mark.parametrize(
    ("pattern", "target"),
    [
        pytest.param("toy-consensus", "leader", id="pattern without a leader"),
        pytest.param("toy-election", "acceptor", id="role of another pattern"),
        pytest.param("toy-election", "n4", id="fourth of three nodes"),
        pytest.param("toy-election", "rest", id="rest outside of groups"),
        pytest.param("toy-election", "c1", id="client"),
    ],
)
def test_target_that_does_not_exist_is_rejected(pattern, target, catalogue):
    text = write_experiment(pattern, faults=[{"kind": "crash", "target": target}])
    assert find_error_paths(text, catalogue) == ["faults[0].target"]


def test_leader_is_a_keyword_even_if_a_role_has_that_name(catalogue):
    pattern = replace(catalogue.load_pattern("toy-consensus"), roles={"leader": Proposer})
    text = write_experiment("toy-consensus", faults=[{"kind": "crash", "target": "leader"}])
    assert find_error_paths(text, replace(catalogue, load_pattern=lambda _name: pattern)) == ["faults[0].target"]


def test_unknown_event_gets_a_hint():
    text = write_experiment("raft", faults=[{"kind": "crash", "target": "random", "when": {"event": "became_leadr"}}])
    with pytest.raises(BadInput, match=r'raft has no event "became_leadr"\. Did you mean "became_leader"\?'):
        load(text, real_catalogue())


def test_unknown_point_gets_a_hint():
    text = write_experiment("raft", faults=[{"kind": "crash", "when": {"failpoint": "voter.votes:pre"}}])
    with pytest.raises(BadInput, match=r'unknown failpoint "voter.votes"\. Did you mean "voter.vote"\?'):
        load(text, real_catalogue())


@pytest.mark.parametrize(("pause", "error_paths"), [("4s", []), ("5s", ["faults[1].at"])])
def test_fault_after_another_must_start_before_the_end(pause, error_paths, catalogue):
    ends_at_half_time = {"name": "first", "kind": "crash", "target": "n1", "at": "2s", "restart_after": "3s"}
    follower = {"kind": "crash", "target": "n2", "after": "first", "at": pause}
    assert find_error_paths(write_experiment(faults=[ends_at_half_time, follower]), catalogue) == error_paths


def build_fault_chain(length):
    """Return faults of which each starts after the next one in the list."""
    crash = {"kind": "crash", "target": "n1", "at": "1ms", "restart_after": "1ms"}
    faults = [crash | {"name": f"f{number}", "after": f"f{number + 1}"} for number in range(length)]
    del faults[-1]["after"]
    return faults


@pytest.mark.thorough
def test_longest_chain_of_faults_is_followed(catalogue):
    text = write_experiment(faults=build_fault_chain(MAX_FAULTS))
    assert len(load(text, catalogue).faults) == MAX_FAULTS


@pytest.mark.thorough
def test_too_many_faults_are_rejected(catalogue):
    text = write_experiment(faults=build_fault_chain(MAX_FAULTS + 1))
    assert f"at most {MAX_FAULTS}" in find_errors(text, catalogue)[0].what


# Files that are no experiments. None may cause a traceback.


def test_oversized_file_is_rejected(catalogue):
    assert "larger" in find_errors("x" * (MAX_FILE_BYTES + 1), catalogue)[0].what


@pytest.mark.parametrize("name", ["leader-cras.toml", "."], ids=["misspelt file", "folder"])
def test_unreadable_path_suggests_a_file(name, tmp_path, catalogue):
    (tmp_path / "leader-crash.toml").write_text(MINIMAL_EXPERIMENT)
    with pytest.raises(BadInput, match=r"leader-crash\.toml"):
        load_file(tmp_path / name, catalogue)


@pytest.mark.conformance
@settings(max_examples=200)
@given(text=st.text(max_size=60) | st.binary(max_size=60))
def test_arbitrary_content_causes_no_traceback(text, catalogue):
    with pytest.raises(BadInput):
        load(text, catalogue)


TOML_VALUES = st.recursive(
    st.booleans() | st.integers() | st.floats() | st.text(max_size=5) | st.sampled_from(["5s", "n1", "leader"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.conformance
@settings(max_examples=300)
@given(path=st.sampled_from(list(locate(VALID_EXPERIMENT).values)), value=TOML_VALUES)
def test_errors_for_arbitrary_values_have_a_path(path, value, catalogue):
    value_text = toml_text(value)
    assert tomli.loads(f"value = {value_text}"), "otherwise --set would take it for a string"

    errors = find_errors(VALID_EXPERIMENT, catalogue, overrides=[f"{path_text(path)}={value_text}"])

    assert all(error.what and error.path for error in errors)


@pytest.mark.thorough
@settings(max_examples=200)
@given(
    start=st.integers(0, len(VALID_EXPERIMENT)),
    length=st.integers(0, 30),
    replacement=st.sampled_from(["", '"', "[", "=", "\n", "5", "{"]),
)
def test_errors_in_damaged_files_point_to_existing_lines(start, length, replacement, catalogue):
    text = VALID_EXPERIMENT[:start] + replacement + VALID_EXPERIMENT[start + length :]
    line_count = len(text.split("\n"))
    assert all(0 <= error.line <= line_count for error in find_errors(text, catalogue))
