"""One screen uses one word for one thing, so that a reader never wonders whether two words mean two nodes."""

import re

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.library import built_in_file, experiment_names
from chaosctl.experiment.load import load_file
from chaosctl.patterns import PATTERNS
from chaosctl.runner.catalogue import catalogue
from tests.reports.printed import report_of
from tests.reports.run_files import BUILT_IN

SYNONYMS = [
    ("leaders?", "primary|primaries"),
    ("coordinators?", "(transaction-)?managers?"),
    ("coordinators?", "orchestrators?"),
    ("participants?", r"resource[-\s]+managers?"),
    # An elected leader may use its term as a fencing token, but the token of a lease is the only number that it has.
    (r"leader \(term \d+\)", r"(epoch|ballot|lease, token) [\d.n]+"),
]


def has_word(text, word):
    """Return whether the word stands alone, and is not only part of a name such as primary-backup, or of a point."""
    return re.search(rf"(?<![\w/-])({word})(?![\w/-]|\.\w)", text, re.IGNORECASE) is not None


def mixed_words(text):
    return [words for words in SYNONYMS if all(has_word(text, word) for word in words)]


@pytest.mark.conformance
@pytest.mark.parametrize("name", BUILT_IN)
def test_reports_of_a_built_in_experiment_use_one_word_for_one_thing(shipped):
    text = f"{shipped.experiment.description}\n{report_of(shipped, '--all')}"
    assert not mixed_words(text), text


@pytest.mark.conformance
@pytest.mark.parametrize("name", [name for name in experiment_names() if name not in BUILT_IN])
def test_the_description_of_an_experiment_with_real_servers_uses_the_words_of_its_report(name):
    experiment = load_file(built_in_file(name), catalogue())
    text = experiment.description
    if any(fault.target == "leader" for fault in experiment.faults):
        text += "\nn1 (leader)"  # Real servers take too long here, but every report describes such a fault so.
    assert not mixed_words(text), text


@pytest.mark.thorough
@pytest.mark.rows(ci={"name": ["two-phase-commit", "saga"]})
@pytest.mark.parametrize("name", PATTERNS)
def test_the_page_of_a_pattern_uses_one_word_for_one_thing(name):
    result = CliRunner().invoke(app, ["list", "patterns", name, "--all"])
    assert result.exit_code == 0
    assert not mixed_words(result.output), result.output
