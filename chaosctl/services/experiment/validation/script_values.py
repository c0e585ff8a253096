"""Rejects the values of a script that a read over HTTP cannot return as they were written.

The adapter reads the text "7" as the number 7, and joins the lists that `extract` selects. So the checks would miss
such a value in every read, and blame the service for its loss.
"""

from chaosctl.experiment.model import ScriptStep
from chaosctl.experiment.validation.scope import Scope
from chaosctl.services.adapter.http.numbers import with_integers
from chaosctl.services.experiment.model import ServiceExperiment


def check_script_values(scope: Scope[ServiceExperiment]) -> None:
    for number, step in enumerate(scope.experiment.workload.script):
        if problem := _why_unreadable(step):
            scope.diagnostics.add(("workload", "script", number, "value"), problem)


def _why_unreadable(step: ScriptStep) -> str:
    match step.f, step.value:
        case "add" | "remove", list():
            return "a read of a set joins its lists, so an element cannot be a list. Use a number or a table."
        case ("write" | "cas", [_, written]) | ("add" | "remove" | "enqueue", written):
            if with_integers(written) != written:
                return 'a text such as "7" is read back as a number. Remove its quotes.'
    return ""
