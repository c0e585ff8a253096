"""The commands of an operator that the page offers."""

from chaosctl.play.fault_menu import FaultMenu
from chaosctl.play.moves import PlayerCommand
from tests.conftest import plan_of


def test_a_command_of_two_roles_reaches_the_nodes_of_both(monkeypatch):
    plan = plan_of('system = { pattern = "saga", nodes = 3 }')
    for role in plan.subject.pattern.roles.values():
        monkeypatch.setattr(role, "operator_commands", {"flush": {}})
    menu = FaultMenu(plan, plan.describe_run(0, 0, is_simulated=True))

    [fault] = menu.faults_to_start(PlayerCommand("operate", [], "flush"), active=[], armed=[])

    assert fault.table["target"] == ["n1", "n2", "n3"]
