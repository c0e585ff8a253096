"""What a check or a metric declares has the type that `Check` or `Metric` gives it, whoever wrote the class."""

from inspect import get_annotations

import pytest

from chaosctl import Anomaly, BadInput, Timing
from chaosctl.analysis import metrics
from chaosctl.analysis.checks import CLASSES, CLASSES_BY_DATA_TYPE, INVARIANT, ISOLATION, load_check
from chaosctl.support import registry
from chaosctl.support.user_code import activate_file

CHECK = """
from chaosctl import Anomaly, Succeeded, Timing
class Mine:
    needs = ()
    {}
    def judge(self, recording): ...
"""
METRIC = """
class Mine:
    unit, better, dimensions = "s", "lower", ()
    {}
    def measure(self, observed): ...
"""


@pytest.fixture
def load(tmp_path):
    def write_and_load(template, declaration=""):
        file = tmp_path / "mine.py"
        file.write_text(template.format(declaration))
        activate_file(str(file))
        return load_check(str(file)) if template is CHECK else metrics.load(str(file))

    return write_and_load


def test_a_plain_check_keeps_what_it_declares_and_gets_defaults_for_the_rest(load):
    check = load(CHECK, 'anomaly = Anomaly("seat sold twice")')
    assert (check.anomaly, check.timing, check.awaits_work) == (Anomaly("seat sold twice"), Timing.GLOBAL_ORDER, False)


def test_a_plain_metric_keeps_what_it_declares_and_gets_defaults_for_the_rest(load):
    metric = load(METRIC, 'dimensions = ["phase"]')
    assert (metric.unit, metric.dimensions, metric.needs, metric.depends_on_time) == ("s", ("phase",), (), True)


@pytest.mark.parametrize(
    "declaration",
    [
        'timing = "node"',
        "timing = 1",
        'rank = "first"',
        'anomaly = "sold twice"',
        "anomaly = Anomaly(3)",
        'holds_despite_loss = "no"',
        "needs = (Succeeded,)",
        'needs = Succeeded("read")',
    ],
)
def test_a_wrong_type_in_a_check_is_bad_input(load, declaration):
    with pytest.raises(BadInput, match=f"mine.py: `{declaration.split()[0]}`"):
        load(CHECK, declaration)


@pytest.mark.parametrize(
    "declaration", ["unit = 1", 'better = "less"', 'dimensions = "phase"', 'needs = ("leader",)', 'types = "a"']
)
def test_a_wrong_type_in_a_metric_is_bad_input(load, declaration):
    with pytest.raises(BadInput, match=f"mine.py: `{declaration.split()[0]}`"):
        load(METRIC, declaration)


def test_no_built_in_class_misspells_a_declaration():
    """To mypy, a misspelt attribute is a new one. So each must have an annotation in the class or in a base."""
    references = [*CLASSES.values(), ISOLATION, INVARIANT, *metrics.METRICS.values()]
    for replacements in CLASSES_BY_DATA_TYPE.values():
        references += replacements.values()
    for built_in in map(registry.load, references):
        annotated = set().union(*map(get_annotations, built_in.__mro__))
        inherited = dir(built_in.__base__)
        values = [name for name, value in vars(built_in).items() if not callable(value) and name.islower()]
        assert [name for name in values if name[0] != "_" and name not in {*annotated, *inherited}] == [], built_in
