"""Finds the settings with which a container could touch real data on this machine. chaosctl does not start those."""

import os
import re
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from chaosctl.experiment.compose.project import ComposeProject, ComposeService, Mount

HOST_KEYS = ("network_mode", "pid", "ipc")
"""With these keys, a container can join the namespace of this machine or of another container."""

PRIVILEGE_KEYS = ("privileged", "devices", "use_api_socket", "provider")

HARMLESS_CAPABILITY = re.compile(
    r"(CAP_)?(AUDIT_WRITE|CHOWN|DAC_OVERRIDE|FOWNER|FSETID|KILL|MKNOD|NET_BIND_SERVICE|NET_RAW|SET(FCAP|GID|PCAP|UID)"
    r"|SYS_CHROOT|IPC_LOCK|SYS_NICE|SYS_PTRACE|SYS_RESOURCE)",
    re.IGNORECASE,
)
"""Docker's defaults, and four that concern only the container's own processes.

With others, a container could reach this machine (SYS_ADMIN), or undo the network rules and call out (NET_ADMIN).
"""


def unsafe_settings(service: ComposeService, project: ComposeProject) -> Iterator[str]:
    """Yield the settings that reach beyond the containers and volumes which chaosctl creates: "has `devices`"."""
    settings = service.settings
    for key in HOST_KEYS:
        if re.match("host|container:|service:", settings.get(key, "")):
            yield f"has `{key}: {settings[key]}`"
    yield from (f"has `{key}`" for key in PRIVILEGE_KEYS if settings.get(key))
    yield from (
        f"has `cap_add: {name}`" for name in settings.get("cap_add", ()) if not HARMLESS_CAPABILITY.fullmatch(name)
    )
    # This option lets a container write to /proc/sys, and so start programs on this machine.
    yield from (f"has `security_opt: {text}`" for text in settings.get("security_opt", ()) if "systempaths" in text)
    yield from (f"has the volumes of {name}" for name in settings.get("volumes_from", ()) if "container:" in name)

    external = {name for name, volume in project.settings.get("volumes", {}).items() if (volume or {}).get("external")}
    for volume in settings.get("volumes", ()):
        if volume["type"] == "volume" and volume.get("source") in external:
            yield f'has the external volume "{volume["source"]}"'
    for mount in service.mounts:
        with suppress(PermissionError):
            if _has_sockets(mount):
                yield f"mounts {mount.source}, where sockets of this machine are"


def _has_sockets(mount: Mount) -> bool:
    """Even a read-only mount lets a container use a socket, such as the engine's or that of a database in /tmp."""
    source = mount.source
    is_in_run = source.is_relative_to("/run") and not source.is_relative_to("/run/media")  # USB disks are there.
    if is_in_run or Path("/run").is_relative_to(source) or source.suffix == ".sock" or source.is_socket():
        return True
    # A writable folder is copied, without its sockets.
    return not mount.is_writable and any(stat.S_ISSOCK(mode) for mode in _modes_below(source))


def _modes_below(folder: Path) -> Iterator[int]:
    """Yield the mode of each file in a tree. Links are not followed, because in a container they lead elsewhere."""
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):  # It may be gone by now.
                yield os.lstat(f"{parent}/{name}").st_mode
