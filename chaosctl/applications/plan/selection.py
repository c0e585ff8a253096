"""Applies the options of `explore` and the limits of this machine to the plan, and says what they leave out."""

from collections.abc import Iterable

from chaosctl.applications.plan.trials import default_plan
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.warm_up import KnownRequest, WarmUp, route_of
from chaosctl.experiment.suggestions import join_names
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import BadInput


def select_trials(warm_up: WarmUp, options: ExploreOptions) -> tuple[list[PlannedTrial], list[str]]:
    """Return the trials to run, and the report's notes on what is left out. Raises BadInput for a wrong `--only`."""
    notes = []
    requests = warm_up.requests
    if options.only:
        requests = _requests_named(options.only, warm_up.requests)
        other_requests = [each.name for each in warm_up.requests if each not in requests and not each.is_safe]
        if other_requests:
            notes.append(f"Requests that --only excludes: {join_names(other_requests)}.")
    left_out_services = [name for name, service in warm_up.services.items() if service.role == "left out"]
    if left_out_services:
        notes.append(f"Services with exclude: {join_names(left_out_services)}.")

    plan = default_plan(warm_up, requests)

    faults = [trial.fault.injected() for trial in plan]
    impossible_kinds = {}
    for fault in faults:
        if why := fault.why_not_on_this_machine():
            impossible_kinds[fault.kind] = why
    for kind, why in impossible_kinds.items():
        notes.append(f"The fault {kind}, because {why}.")
    possible = [trial for trial, fault in zip(plan, faults, strict=True) if fault.kind not in impossible_kinds]
    return possible, notes


def _requests_named(texts: Iterable[str], requests: list[KnownRequest]) -> list[KnownRequest]:
    """Return the requests that the arguments of `--only` select. Raises BadInput if an argument selects none.

    An argument selects every request whose name contains it. But if it is the whole name or route of a request, only
    those exact matches count, so "POST /orders" does not select "POST /orders/*/pay" as well.
    """
    names = set()
    for text in texts:
        whole_matches = [each.name for each in requests if text in (each.name, route_of(each.name))]
        partial_matches = [each.name for each in requests if text.lower() in each.name.lower()]
        if not partial_matches:
            valid = join_names([request.name for request in requests])
            raise BadInput(f'--only: no request has "{text}" in its name. Valid: {valid}.')
        names.update(whole_matches or partial_matches)
    return [request for request in requests if request.name in names]
