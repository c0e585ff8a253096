"""The paths in a file of services, which must stay right when a file in another folder inherits them."""

from pathlib import Path

from chaosctl.experiment.values import TomlTable
from chaosctl.services.compose.services import absolute_compose_files
from chaosctl.services.experiment.short_form import service_tables
from chaosctl.support.masking import expand
from chaosctl.support.user_code import is_user_file


def make_paths_absolute(application: TomlTable, folder: Path) -> None:
    """Replace the paths that are relative to the application's `folder`, in place."""
    for service in service_tables(application["system"]).values():
        # "{data}" is no path: it stands for a folder that chaosctl makes for each node.
        if "start" in service and service.get("folder") != "{data}":
            service["folder"] = str((folder / service.get("folder", "")).resolve())
        for name, template in service.get("files", {}).items():
            if isinstance(template, str):
                service["files"][name] = str(folder / expand(template))
        if "ca_file" in service:
            service["ca_file"] = str(folder / service["ca_file"])
        if is_user_file(service.get("kind")):
            service["kind"] = str((folder / service["kind"]).resolve())
    absolute_compose_files(application["system"], folder)

    workload = application.get("workload", {})
    if "scenario" in workload:
        workload["folder"] = str((folder / workload.get("folder", "")).resolve())
