"""The services whose handling of files chaosctl can test, with crash points or with a last power cut."""

from chaosctl.services.experiment.model import ServiceExperiment, ServiceSystem


def watched_services(system: ServiceSystem) -> list[str]:
    """Return the services whose crash points `explore` tries: the user's programs, or the server that is tested."""
    names = []
    for name, service in system.services.items():
        if service.once or service.stub or service.leave_out or service.container:
            continue
        if service.start or service is system.tested_server:
            names.append(name)
    return names


def why_no_crash_points(experiment: ServiceExperiment) -> str:
    """Return why `explore` cannot crash this system at the steps of its file handling, or "" if it can."""
    if "no-durability" in experiment.expect.promises:
        return 'the file says promise = "no-durability"'
    if experiment.has_own_requests or not watched_services(experiment.system):
        return "chaosctl sees only the files of a service that it starts outside a container"
    return ""


def nodes_of_last_power_cut(experiment: ServiceExperiment) -> list[str]:
    """Return the nodes whose power is cut after the final reads.

    A service with the promise "no-fsync" may lose recent writes, so the default plan spares it the usual power cuts.
    But it must still be able to start after a power cut. We test that at the very end, when no check sees the loss.
    The promise "no-power-safety" waives even that start. Only the default plan has this test, and not a run with the
    user's own faults, with drawn faults, or with crash points.
    """
    promises = experiment.expect.promises
    system = experiment.system
    is_planned = any(fault.adaptive for fault in experiment.faults)
    is_search = experiment.generated.drawn_faults or experiment.has_file_point
    if "no-fsync" not in promises or "no-power-safety" in promises or not is_planned or is_search:
        return []
    if why_no_crash_points(experiment):  # Then chaosctl has no disks, or the program keeps nothing on them.
        return []
    nodes: list[str] = []
    for name in watched_services(system):
        nodes += system.replicas()[name]
    return nodes
