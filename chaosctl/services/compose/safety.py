"""Finds the settings with which a container could touch real data on this machine. chaosctl does not start those."""

import json
import os
import re
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.compose.project import ComposeProject, ComposeService, Mount, Settings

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


class UnsafeSetting(NamedTuple):
    """A setting that reaches beyond the containers and volumes which chaosctl creates."""

    text: str
    """Such as "has `devices`"."""
    path: tuple[str, ...]
    """Where a second Compose file must write `remedy` to undo it."""
    remedy: str


def unsafe_settings(service: ComposeService, project: ComposeProject) -> Iterator[UnsafeSetting]:
    for key, text in _unsafe_keys(service.settings):
        remedy = "!reset null"
        if isinstance(items := service.settings[key], list):  # The service may need the harmless ones.
            remedy = f"!override {json.dumps([item for item in items if not any(_unsafe_keys({key: [item]}))])}"
        yield UnsafeSetting(text, ("services", service.name, key), remedy)

    external = {name for name, volume in project.settings.get("volumes", {}).items() if (volume or {}).get("external")}
    for volume in service.settings.get("volumes", ()):
        if volume["type"] == "volume" and (name := volume.get("source")) in external:
            yield UnsafeSetting(f'has the external volume "{name}"', ("volumes", name), "!override {}")

    with_sockets = []
    for mount in service.mounts:
        with suppress(PermissionError):
            with_sockets += [mount] if _has_sockets(mount) else []
    empty_volumes = json.dumps([str(mount.target) for mount in with_sockets])  # Each replaces the mount at its target.
    for mount in with_sockets:
        text = f"mounts {mount.source}, which contains sockets of the host"
        yield UnsafeSetting(text, ("services", service.name, "volumes"), empty_volumes)


def why_unsafe(service: ComposeService, project: ComposeProject) -> str:
    """Return a text such as "has `devices`, so it could touch real data", or "" for a safe service."""
    texts = " and ".join(setting.text for setting in unsafe_settings(service, project))
    return texts and f"{texts}, so it could touch real data"


def file_that_undoes(settings: Iterable[UnsafeSetting]) -> str:
    """Return a second Compose file, in one line."""

    def mapping(remedies: dict[tuple[str, ...], str]) -> str:
        entries = []
        for key in dict.fromkeys(path[0] for path in remedies):
            below = {path[1:]: remedy for path, remedy in remedies.items() if path[0] == key}
            entries.append(f"{key}: {below.get(()) or mapping(below)}")
        return f"{{{', '.join(entries)}}}"

    return mapping({setting.path: setting.remedy for setting in settings})


def _unsafe_keys(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the keys of a service that are unsafe, each with a text."""
    for key in HOST_KEYS:
        if re.match("host|container:|service:", settings.get(key, "")):
            yield key, f"has `{key}: {settings[key]}`"
    yield from ((key, f"has `{key}`") for key in PRIVILEGE_KEYS if settings.get(key))
    for name in settings.get("cap_add", ()):
        if not HARMLESS_CAPABILITY.fullmatch(name):
            yield "cap_add", f"has `cap_add: {name}`"
    for text in settings.get("security_opt", ()):
        if "systempaths" in text:  # This lets a container write to /proc/sys, and so start programs on this machine.
            yield "security_opt", f"has `security_opt: {text}`"
    for name in settings.get("volumes_from", ()):
        if "container:" in name:
            yield "volumes_from", f"has the volumes of {name}"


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
