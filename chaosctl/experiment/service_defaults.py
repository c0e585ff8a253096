"""Fills in the keys that an experiment with the user's own service or node may omit.

The operations determine the workload, and the workload determines the checks. A service without `[[faults]]` gets the
default plan. This runs on raw TOML before validation, so values of the wrong type are skipped and reported later.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.experiment import application
from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.default_plan import DEFAULT_RATE, DefaultPlan, default_plan
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import CLIENT_TIMEOUT_S
from chaosctl.experiment.promises import promised_checks
from chaosctl.experiment.scope import find_system, is_own_file
from chaosctl.experiment.service import CHECKS, USES
from chaosctl.experiment.validation import MAX_NODES
from chaosctl.experiment.values import duration_text, parse_duration

CAS_SHARE, DEQUEUE_SHARE = 0.2, 0.3
"""Default shares of operations. Dequeues are rarer than enqueues, so that faults hit a non-empty queue."""


def add_defaults(data: dict[str, Any], catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Add defaults to `data` in place: the checks of a node, or the workload, checks and faults of a service."""
    system = data.get("system")
    service = system.get("service") if isinstance(system, dict) else None
    if not isinstance(system, dict) or not (isinstance(service, dict) or {"command", "services"} & set(system)):
        return
    workload, expect = data.setdefault("workload", {}), data.setdefault("expect", {})
    if not isinstance(workload, dict) or not isinstance(expect, dict) or isinstance(workload.get("kind"), list | dict):
        return
    if "services" in system:
        _add_application_defaults(data, diagnostics)
    elif isinstance(service, dict):
        _add_service_defaults(data, catalogue, diagnostics)
    else:
        expect.setdefault("checks", list(CHECKS.get(str(workload.get("kind")), ())))


def _add_service_defaults(data: dict[str, Any], catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Add the nodes, then the workload with its checks, and last the faults and times, which depend on both."""
    system, workload, expect = data["system"], data["workload"], data["expect"]
    service = system["service"]
    workload.setdefault("hang_up", True)
    _locate_system_file(service, Path(diagnostics.file).parent)
    system_class = find_system(service.get("kind"), catalogue)
    operations = service.get("operations")
    _add_system_defaults(data, system_class)

    kind = workload.get("kind") or (system_class.workloads[0] if system_class else _infer_workload(operations))
    promise = expect.get("promise", [])
    promises = [str(name) for name in (promise if isinstance(promise, list) else [promise])]
    needs_plan = "faults" not in data and "script" not in workload and not {"command", "pattern"} & set(system)
    if kind in USES:
        workload["kind"] = kind
        promised = promised_checks(kind, promises) if promises or (needs_plan and not system_class) else ()
        checks = promised or CHECKS.get(kind, ())
        expect.setdefault("checks", [*checks, *_isolation_level(kind, service, system_class)])
        if isinstance(operations, dict):
            _add_shares(workload, operations, is_stepwise=bool(data.get("stepwise", needs_plan)))

    if "eventual" in promises:
        data.setdefault("settle", "10s")
    if needs_plan:
        _add_default_plan(data, promises, diagnostics)
    data.setdefault("duration", "30s")


def _locate_system_file(service: dict[str, Any], folder: Path) -> None:
    """Make a `kind` such as "mine.py" absolute. The experiment's `folder` comes before the working directory."""
    if is_own_file(service.get("kind")):
        in_folder = folder / service["kind"]
        file = in_folder if in_folder.is_file() else Path(service["kind"])
        service["kind"] = str(file.absolute())


def _add_system_defaults(data: dict[str, Any], system_class: Any) -> None:
    """Add the keys that follow from the service's `endpoints`, or from the class that its `kind` names."""
    system = data["system"]
    service = system["service"]
    endpoints = service.get("endpoints")
    if isinstance(endpoints, list) and endpoints:
        system.setdefault("nodes", len(endpoints))
        data.setdefault("faults", [])  # chaosctl cannot isolate programs that it did not start.
    if system_class:
        for key, value in system_class.defaults.items():
            service.setdefault(key, value)
        if not system_class.is_cluster:
            system.setdefault("nodes", 1)


def _add_application_defaults(data: dict[str, Any], diagnostics: Diagnostics) -> None:
    system, workload = data["system"], data["workload"]
    if "nodes" in system:
        diagnostics.add(("system", "nodes"), "cannot stand beside `services`. Set their `replicas`.", at_key=True)
    system.setdefault("on_exit", "restart")  # Many programs exit when they lose a connection, and rely on a restart.
    workload |= {"kind": application.WORKLOAD, "hang_up": True, "rate": application.DEFAULT_RATE} | workload
    if "faults" not in data and "script" not in workload and isinstance(system["services"], dict):
        timeout_s = _seconds_or_none(workload.get("timeout")) or CLIENT_TIMEOUT_S
        plan = application.application_plan(system, timeout_s, _seconds_or_none(data.get("duration")))
        _use_plan(data, plan, diagnostics)
    data.setdefault("duration", "30s")


def _isolation_level(workload: str, service: Mapping[str, Any], system: Any) -> Iterator[str]:
    """Yield the check for the system's isolation level, if the workload uses transactions."""
    if system and workload.startswith("txn-"):
        with suppress(msgspec.ValidationError):  # service_validation.py reports invalid options.
            if level := system.isolation_level(msgspec.convert(service.get("options", {}), system.Options)):
                yield level


def _infer_workload(operations: object) -> str | None:
    """Return the first workload that knows all of these operations and requires no others."""
    given = set(operations) if isinstance(operations, dict) else set()
    for kind, use in USES.items():
        required = set(use.fields) - set(use.optional)
        if required <= given <= set(use.fields):
            return kind
    return None


def _add_shares(workload: dict[str, Any], operations: Mapping[str, Any], *, is_stepwise: bool) -> None:
    """Make clients send every operation of the file, and keep a backlog in a queue. Stepwise runs build their own."""
    options = workload.setdefault("options", {})
    if isinstance(options, dict) and workload["kind"] == "key-value" and "cas" in operations:
        options.setdefault("cas", CAS_SHARE)
    if isinstance(options, dict) and workload["kind"] == "queue" and not is_stepwise:
        options.setdefault("dequeues", DEQUEUE_SHARE)


def _add_default_plan(data: dict[str, Any], promises: list[str], diagnostics: Diagnostics) -> None:
    """Add the default faults with their times and their rate. Wrong values in the file are reported later."""
    workload, nodes = data["workload"], data["system"].get("nodes", 3)
    names = [f"n{number + 1}" for number in range(min(nodes, MAX_NODES))] if isinstance(nodes, int) else nodes
    are_valid = isinstance(names, list) and names and all(isinstance(name, str) for name in names)
    timeout_s = _seconds_or_none(workload.get("timeout")) or CLIENT_TIMEOUT_S
    plan = default_plan(names if are_valid else ["n1"], timeout_s, promises, _seconds_or_none(data.get("duration")))
    _use_plan(data, plan, diagnostics)
    if not are_valid:
        data["faults"] = []
    workload.setdefault("rate", DEFAULT_RATE)
    if workload.get("kind") == "g-counter" and "counter-current" in str(data["expect"].get("checks")):
        data.setdefault("settle", "0s")


def _use_plan(data: dict[str, Any], plan: DefaultPlan, diagnostics: Diagnostics) -> None:
    if not plan.faults:
        diagnostics.add(("duration",), "is too short for any default fault. Remove it, or write faults = [].")
    data["faults"] = plan.faults
    data.setdefault("duration", duration_text(plan.duration_s))
    if data.setdefault("stepwise", True):
        data.setdefault("grace", "0s")  # The last step has waited for the recovery.


def _seconds_or_none(value: Any) -> float | None:
    with suppress(ValueError):
        return parse_duration(value)
    return None
