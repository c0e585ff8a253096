"""Installing a mutant replaces its pattern temporarily, and raises if the edited line is missing."""

from dataclasses import replace

import pytest

from chaosctl.catalogue import load_pattern
from chaosctl.patterns.paxos import Acceptor
from tests.mutants.mutant import Edit, Mutant, StaleEdit, installed, mutated

LOOSE = Mutant(
    "paxos", "loose", (Edit("Acceptor.may_accept", "return ballot >= self.promised", "return True  # Loose."),)
)


def test_installed_mutant_replaces_its_pattern():
    with installed(LOOSE):
        roles = load_pattern("paxos").roles
        assert roles["acceptor"] is not Acceptor
        assert roles["acceptor"].__name__ == "Acceptor"
    assert load_pattern("paxos").roles["acceptor"] is Acceptor


def test_pattern_is_restored_after_an_exception():
    with pytest.raises(ZeroDivisionError), installed(LOOSE):
        raise ZeroDivisionError
    assert load_pattern("paxos").roles["acceptor"] is Acceptor


@pytest.mark.parametrize(
    "edit",
    [
        Edit("Acceptor.may_accept", "return ballot > self.promised", "return True"),
        Edit("Acceptor.may_refuse", "return ballot >= self.promised", "return True"),
        Edit("Nobody.may_accept", "return ballot >= self.promised", "return True"),
        Edit("Acceptor.refuse", "return ballot >= self.promised", "return True"),
    ],
    ids=["another line", "no such method", "no such class", "in another method"],
)
def test_mutant_whose_line_is_gone_is_an_error(edit):
    with pytest.raises(StaleEdit, match=edit.step):
        mutated(replace(LOOSE, edits=(edit,)))


def test_ambiguous_line_is_an_error():
    edit = Edit("Voter.on_who_leads", "await self.refuse(request)", "pass")
    with pytest.raises(StaleEdit, match="2 times"):
        mutated(Mutant("raft-election", "silent", (edit,)))
