"""Installing a mutant replaces its pattern temporarily, and raises if the edited line is missing."""

from dataclasses import replace

import pytest

from chaosctl.patterns import load_pattern
from chaosctl.patterns.consensus.paxos import Acceptor
from tests.mutants.mutant import Edit, Mutant, StaleEdit, build_mutant, installed

ACCEPT_ANY_BALLOT = Edit("Acceptor.may_accept", old="return ballot >= self.promised", new="return True")
MUTANT = Mutant("paxos", "accepts-any-ballot", edits=(ACCEPT_ANY_BALLOT,))


def test_installed_mutant_replaces_its_pattern():
    with installed(MUTANT):
        roles = load_pattern("paxos").roles
        assert roles["acceptor"] is not Acceptor
        assert roles["acceptor"].__name__ == "Acceptor"
    assert load_pattern("paxos").roles["acceptor"] is Acceptor


def test_pattern_is_restored_after_an_exception():
    with pytest.raises(ZeroDivisionError), installed(MUTANT):
        raise ZeroDivisionError
    assert load_pattern("paxos").roles["acceptor"] is Acceptor


@pytest.mark.parametrize(
    "edit",
    [
        pytest.param(replace(ACCEPT_ANY_BALLOT, old="return ballot > self.promised"), id="another line"),
        pytest.param(replace(ACCEPT_ANY_BALLOT, method="Acceptor.may_refuse"), id="no such method"),
        pytest.param(replace(ACCEPT_ANY_BALLOT, method="Nobody.may_accept"), id="no such class"),
        pytest.param(replace(ACCEPT_ANY_BALLOT, method="Acceptor.refuse"), id="in another method"),
    ],
)
def test_mutant_whose_line_is_gone_is_an_error(edit):
    with pytest.raises(StaleEdit, match=edit.method):
        build_mutant(replace(MUTANT, edits=(edit,)))


def test_ambiguous_line_is_an_error():
    edit = Edit("Voter.on_who_leads", old="else:", new="pass")
    with pytest.raises(StaleEdit, match="2 times"):
        build_mutant(Mutant("raft-election", "silent", (edit,)))
