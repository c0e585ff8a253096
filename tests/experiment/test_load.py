"""Loading valid and invalid files. The exact error messages are tested in test_worst_files.py.

The fixture `catalogue`, in `conftest.py`, has toy patterns and faults. `real_catalogue()` has the built-in ones.
"""

import pytest
import tomli
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.catalogue import catalogue as real_catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml import MAX_FILE_BYTES
from chaosctl.experiment.toml_positions import locate
from chaosctl.experiment.values import toml_text

HEAD = 'name = "x"\nduration = "10s"\n[system]\npattern = "toy-election"\n'

VALID = """\
name = "split"
duration = "20s"

[system]
pattern = "toy-election"
nodes = 5
[system.options]
heartbeat = "20ms"
pauses = ["1s", "2m"]

[[network.links]]
from = "n1"
to = "c2"
latency = { distribution = "mixture", of = [
    { weight = 1, latency = { distribution = "constant", mean = "1ms" } },  # Usually.
    { weight = 0.5, latency = { distribution = "pareto", min = "1ms", alpha = 2 } },
] }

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


def errors_in(text, catalogue, **options):
    """Return the diagnostics of a file that must not load."""
    with pytest.raises(BadInput) as raised:
        load(text, catalogue, **options)
    return raised.value.diagnostics


def test_valid_file_loads_with_durations_in_seconds(catalogue):
    experiment = load(VALID, catalogue)
    crash, split = experiment.faults
    assert experiment.system.options == {"heartbeat": 0.02, "pauses": [1.0, 120.0]}
    assert (crash.restart_after, crash.when.source, crash.when.nth) == (2.0, "leader", 3)
    assert (split.at, split.groups) == ((1.0, 2.0), [["leader", "random"], ["rest"]])
    assert [share.latency.distribution for share in experiment.network.links[0].latency.of] == ["constant", "pareto"]


@pytest.mark.parametrize("change", [lambda text: "\ufeff" + text, lambda text: text.replace("\n", "\r\n")])
def test_bom_and_crlf_are_accepted(change, catalogue):
    assert load(change(VALID).encode(), catalogue) == load(VALID, catalogue)


def test_misspelt_kind_hides_no_other_error(catalogue):
    text = HEAD + '[[faults]]\nkind = "crahs"\ntarget = "leadr"\nrestart_after = 2\nradius = 3\n'
    assert {diagnostic.path for diagnostic in errors_in(text, catalogue)} == {
        "faults[0].kind",
        "faults[0].target",
        "faults[0].restart_after",
        "faults[0].radius",
    }


def test_misspelt_pattern_hides_no_option_error(catalogue):
    text = HEAD.replace("toy-election", "toy-elections") + 'options = { heartbeat = "fast" }\n'
    assert [diagnostic.path for diagnostic in errors_in(text, catalogue)] == [
        "system.pattern",
        "system.options.heartbeat",
    ]


@pytest.mark.parametrize(
    ("pattern", "system", "workload", "path"),
    [
        ("raft", 'retry = "0s"', "", "system.options.retry"),  # It would repeat without end.
        ("raft", "snapshot = -1", "", "system.options.snapshot"),
        ("lease", "drift = 1.0", "", "system.options.drift"),
        ("quorum-register", "w = 4", "", "system.options.w"),  # Of 3 replicas.
        ("raft", "", "options = { keys = 0 }", "workload.options.keys"),
        ("raft", "", "options = { reads = 2.0 }", "workload.options.reads"),
        ("saga", "accounts = 4", "options = { accounts = 5 }", "workload.options.accounts"),
        ("saga", "customers = 2", 'kind = "order"', "system.options.items"),  # There are none by default.
    ],
)
def test_unworkable_options_are_rejected(pattern, system, workload, path):
    text = HEAD.replace("toy-election", pattern) + f"options = {{ {system} }}\n[workload]\n{workload}\n"
    assert [diagnostic.path for diagnostic in errors_in(text, real_catalogue())] == [path]


def test_invalid_nodes_cause_no_target_errors(catalogue):
    text = HEAD + 'nodes = "seven"\n[[faults]]\nkind = "crash"\ntarget = "n7"\n'
    assert [diagnostic.path for diagnostic in errors_in(text, catalogue)] == ["system.nodes"]


def test_errors_are_in_file_order(catalogue):
    text = HEAD + 'nodes = 0\n[expect]\nverdict = "maybe"\n[workload]\nkind = "bank"\n'
    assert [diagnostic.line for diagnostic in errors_in(text, catalogue)] == [5, 7, 9]


@pytest.mark.thorough
def test_at_most_a_hundred_errors_are_shown(catalogue):
    text = HEAD + "".join(f"nonsense_{number} = 1\n" for number in range(5000))
    diagnostics = errors_in(text, catalogue)
    assert len(diagnostics) == 101
    assert "4900 more" in diagnostics[-1].what


def test_fault_chains_are_followed_up_to_the_limit(catalogue):
    fault = '[[faults]]\nname = "f{0}"\nkind = "crash"\ntarget = "n1"\nat = "1ms"\nrestart_after = "1ms"\n'
    chain = [fault.format(number) + f'after = "f{number + 1}"\n' for number in range(499)]
    assert len(load(HEAD + "".join(chain) + fault.format(499), catalogue).faults) == 500
    assert "at most 500" in errors_in(HEAD + "".join(chain) + fault.format(499) * 2, catalogue)[0].what


def test_oversized_file_is_rejected(catalogue):
    assert "larger" in errors_in("x" * (MAX_FILE_BYTES + 1), catalogue)[0].what


@pytest.mark.parametrize(
    ("target", "pattern", "is_valid"),
    [
        ("leader", "toy-election", True),
        ("leader", "toy-consensus", False),
        ("acceptor", "toy-consensus", True),
        ("acceptor", "toy-election", False),
        ("n3", "toy-election", True),
        ("n4", "toy-election", False),
        ("minority", "toy-consensus", True),
        ("rest", "toy-election", False),
        ("c1", "toy-election", False),
    ],
)
def test_targets_must_exist(target, pattern, is_valid, catalogue):
    text = HEAD.replace("toy-election", pattern) + f'[[faults]]\nkind = "crash"\ntarget = "{target}"\n'
    if is_valid:
        assert load(text, catalogue).faults[0].target == target
    else:
        assert [diagnostic.path for diagnostic in errors_in(text, catalogue)] == ["faults[0].target"]


@pytest.mark.parametrize("point", ["voter.vote:pre", "n1/voter.send.request_vote:post#2"])
def test_point_may_name_node_and_occurrence(point, catalogue):
    text = HEAD + f'[[faults]]\nkind = "crash"\ntarget = "n1"\nwhen = {{ point = "{point}" }}\n'
    assert load(text, catalogue).faults[0].when.point == point


def test_a_command_may_send_any_message(catalogue):
    text = 'name = "x"\nduration = "5s"\n[system]\ncommand = ["./node"]\n[workload]\nkind = "register"\n'
    text += '[[faults]]\nkind = "crash"\ntarget = "random"\nwhen = { message = "whatever" }\n'
    assert load(text, catalogue).system.command == ["./node"]


def test_fault_may_follow_one_that_ends_in_time(catalogue):
    first = '[[faults]]\nname = "a"\nkind = "crash"\ntarget = "n1"\nat = "2s"\nrestart_after = "3s"\n'
    after = '[[faults]]\nkind = "crash"\ntarget = "n2"\nafter = "a"\nat = "{at}"\n'
    assert load(HEAD + first + after.format(at="4s"), catalogue)
    assert errors_in(HEAD + first + after.format(at="5s"), catalogue)[0].path == "faults[1].at"


@pytest.mark.parametrize("kind", ["absent", "folder"])
def test_unreadable_path_is_an_input_error(kind, tmp_path, catalogue):
    (tmp_path / "leader-crash.toml").write_text(HEAD)
    path = tmp_path if kind == "folder" else tmp_path / "leader-cras.toml"
    with pytest.raises(BadInput, match=r"leader-crash\.toml"):
        load_file(path, catalogue)


@pytest.mark.thorough
@settings(max_examples=200)
@given(text=st.text(max_size=60) | st.binary(max_size=60))
def test_arbitrary_content_causes_no_traceback(text, catalogue):
    with pytest.raises(BadInput):
        load(text, catalogue)


VALUES = st.recursive(
    st.booleans() | st.integers() | st.floats() | st.text(max_size=5) | st.sampled_from(["5s", "n1", "leader"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.thorough
@settings(max_examples=300)
@given(data=st.data())
def test_errors_for_arbitrary_values_have_a_path(data, catalogue):
    paths = [path for path in locate(VALID).values if len(path) > 0]
    path = data.draw(st.sampled_from(paths))
    value = data.draw(VALUES)
    override = f"{dotted(path)}={valid_toml(value)}"
    try:
        load(VALID, catalogue, overrides=[override])
    except BadInput as error:
        diagnostics = error.diagnostics
    else:
        diagnostics = []
    assert all(diagnostic.what and diagnostic.path for diagnostic in diagnostics)


@pytest.mark.thorough
@settings(max_examples=200)
@given(
    cut=st.tuples(st.integers(0, len(VALID)), st.integers(0, 30)),
    insert=st.sampled_from(["", '"', "[", "=", "\n", "5", "{"]),
)
def test_errors_in_damaged_files_point_to_existing_lines(cut, insert, catalogue):
    start, length = cut
    text = VALID[:start] + insert + VALID[start + length :]
    try:
        load(text, catalogue)
    except BadInput as error:
        diagnostics = error.diagnostics
    else:
        diagnostics = []
    assert all(0 <= diagnostic.line <= len(text.split("\n")) for diagnostic in diagnostics)


def dotted(path):
    """Write the path ("faults", 0, "at") as `faults[0].at`."""
    return "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in path).lstrip(".")


def valid_toml(value):
    text = toml_text(value)
    tomli.loads(f"v = {text}")
    return text


def test_reversed_range_is_rejected():
    text = 'name = "x"\nduration = "1s"\n[system]\npattern = "raft"\n[system.options]\nelection_timeout_max = "1ms"\n'
    with pytest.raises(BadInput, match="election_timeout_min must not be above election_timeout_max"):
        load(text, real_catalogue())


def test_unknown_event_gets_a_hint():
    fault = '[[faults]]\nkind = "crash"\ntarget = "random"\nwhen = { event = "became_leadr" }'
    with pytest.raises(BadInput, match=r'raft has no event "became_leadr"\. Did you mean "became_leader"\?'):
        load(f'name = "x"\nduration = "1s"\n[system]\npattern = "raft"\n{fault}\n', real_catalogue())


def test_unknown_point_gets_a_hint():
    fault = '[[faults]]\nkind = "crash"\nwhen = { point = "voter.votes:pre" }'
    with pytest.raises(BadInput, match=r'unknown point "voter.votes"\. Did you mean "voter.vote"\?'):
        load(f'name = "x"\nduration = "1s"\n[system]\npattern = "raft"\n{fault}\n', real_catalogue())
