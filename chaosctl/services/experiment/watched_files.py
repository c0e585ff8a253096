"""The services whose handling of files chaosctl can test, with crash points or with last restarts."""

from typing import get_args

from chaosctl.experiment.guarantees import StopKind, why_loss_is_allowed
from chaosctl.services.experiment.model import ServiceExperiment, ServiceSystem


def watched_services(system: ServiceSystem) -> list[str]:
    """Return the services whose crash points `explore` tries: the user's programs, or the server that is tested."""
    names = []
    for name, service in system.services.items():
        if service.once or service.stub or service.exclude or service.container:
            continue
        if service.start or service is system.tested_server:
            names.append(name)
    return names


def why_no_crash_points(experiment: ServiceExperiment) -> str:
    """Return why `explore` cannot crash this system at the steps of its file handling, or "" if it can."""
    why_forgetful = why_loss_is_allowed("crash", experiment.expect.promises)
    if why_forgetful and len(experiment.system.node_names()) > 1:
        return why_forgetful  # Peers may rightly reject a node that returns without its data.
    if experiment.has_own_requests or not watched_services(experiment.system):
        return "chaosctl sees only the files of a service that it starts outside a container"
    return ""


def last_stops(experiment: ServiceExperiment) -> list[StopKind]:
    """Return the stops that the `watched_services` get after the final reads: those that may lose data by a promise.

    "no-power-safety" waives even the start after a power cut. Only the default plan has these stops, and not a run with
    the user's own faults, with drawn faults, or with crash points.
    """
    promises = experiment.expect.promises
    is_planned = any(fault.adaptive for fault in experiment.faults)
    is_search = experiment.generated.drawn_faults or experiment.has_file_point
    if not is_planned or is_search or not watched_services(experiment.system):
        return []
    stops = [stop for stop in get_args(StopKind) if why_loss_is_allowed(stop, promises)]
    if "no-power-safety" in promises or experiment.has_own_requests:  # An application gets no disks of its own.
        return [stop for stop in stops if stop != "power cut"]
    return stops
