"""Derives the project that chaosctl starts from the user's. The two can run side by side, and share nothing.

    the user's project                         ours
    a service with replicas                    for each node a container and an anchor
    names of containers, networks, volumes     names of our own, also for an external network
    `ports`, `restart`, `labels`, `logging`    none: the runner restarts nodes, and other tools must not find them
    `depends_on`                               none: the runner starts the nodes in that order
    a bind mount                               a copy, if the container could write to it (files.py)
    a server's `tmpfs`                         a volume in memory, which outlasts a crash (tmpfs.py)
    `build`                                    an image with a tag of our own (images.py)

An *anchor* is a small container that owns the network of a node, so that the network survives when the node's own
container crashes (anchor.py).

We copy only the keys that are known to be harmless. A service whose settings reach beyond its project never gets here,
because `unsafe_settings` finds those settings when the experiment is loaded.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from chaosctl.services.compose.project import ComposeProject, ComposeService, Mount, Settings
from chaosctl.services.containers import anchor
from chaosctl.services.containers.tmpfs import tmpfs_of, volume_mount

PROGRAM_KEYS = (
    *("entrypoint", "command", "environment", "working_dir", "user", "group_add", "init", "tty", "stdin_open"),
    *("stop_signal", "platform", "runtime", "gpus", "read_only", "tmpfs", "shm_size", "ulimits"),
    *("cap_add", "cap_drop", "security_opt", "cpus", "cpuset", "cpu_shares", "pids_limit"),
    *("mem_limit", "mem_reservation", "memswap_limit"),
)
"""The keys of a service that stay as they are."""

NETWORK_KEYS = ("hostname", "domainname", "extra_hosts")
"""The keys of a service that its anchor gets."""

HEALTH_INTERVAL = "24h"
"""An interval so long that the engine practically never runs a health check.

The adapter runs the check itself while it waits for a start, and does so far more often than the engine would.
"""


@dataclass(frozen=True)
class IsolatedProject:
    """The names and settings of one run's containers. `services` has the user's service for each of our nodes."""

    name: str
    original: ComposeProject
    services: Mapping[str, ComposeService]
    labels: Mapping[str, str]
    socket_folder: Path
    server_nodes: Collection[str]
    """The databases, brokers and other stores."""

    def container_name(self, node: str) -> str:
        return f"{self.name}-{node}"

    def anchor_name(self, node: str) -> str:
        return f"{self.name}.{node}"  # No node has a dot in its name, so this is no container's name.

    def anchor_socket(self, node: str) -> str:
        """Return the path of an anchor's Unix socket. Such a path must be short, so the file's name is a number."""
        return str(self.socket_folder / str(list(self.services).index(node)))

    def compose_file(
        self, images: Mapping[str, str], anchor_image: str, socket_source: Path, source_of: Callable[[Mount], Path]
    ) -> Settings:
        """Return the content of our Compose file.

        `images` has the image of each service, by its name in the user's project. `socket_source` is the folder of the
        sockets, and `source_of` returns the path to mount. Both give paths as the engine sees them.
        """
        services = {}
        volumes = {name: {"labels": self.labels} for name in self.original.settings.get("volumes", ())}
        for node, service in self.services.items():
            mounts = [_bind(source_of(mount), mount) for mount in service.mounts]
            services[node] = self._container(node, images[service.name], mounts)
            services[self.anchor_name(node)] = self._anchor(node, anchor_image, socket_source)
            if node in self.server_nodes:
                volumes |= self._replace_tmpfs(node, services[node], services[self.anchor_name(node)])
        networks = {"default", *self.original.settings.get("networks", ())}
        return {
            "name": self.name,
            "services": services,
            "networks": {name: {"labels": self.labels, "enable_ipv6": False} for name in networks},
            "volumes": volumes,
        }

    def _container(self, node: str, image: str, mounts: list[Settings]) -> Settings:
        settings = self.services[node].settings
        kept = {key: settings[key] for key in PROGRAM_KEYS if settings.get(key) is not None}
        return kept | {
            "image": image,
            "container_name": self.container_name(node),
            "labels": self.labels,
            "network_mode": f"service:{self.anchor_name(node)}",
            "volumes": [*mounts, *self.services[node].volumes],
            "volumes_from": [self._first_node_in(text) for text in settings.get("volumes_from", ())],
            "sysctls": _sysctls(settings, of_network=False),
            "deploy": {"resources": settings.get("deploy", {}).get("resources", {})},
            "healthcheck": settings.get("healthcheck", {}) | {"interval": HEALTH_INTERVAL},
            "logging": {"driver": "none"},  # The adapter copies the output to the node's log.
        }

    def _anchor(self, node: str, image: str, socket_source: Path) -> Settings:
        service = self.services[node]
        settings = service.settings
        aliases = [] if service.is_one_off else [*service.host_names, *self._link_aliases(service)]
        socket_name = Path(self.anchor_socket(node)).name
        networks = settings.get("networks") or ["default"]
        kept = {key: settings[key] for key in NETWORK_KEYS if settings.get(key)}
        source = Path(anchor.__file__).read_text(encoding="utf-8")
        return kept | {
            "image": image,
            "container_name": self.anchor_name(node),
            "labels": self.labels,
            "entrypoint": ["python3", "-I", "-S", "-c", source, f"/sockets/{socket_name}"],
            "user": "0",
            "cap_add": ["NET_ADMIN", "NET_RAW"],
            "security_opt": ["label=disable"],  # SELinux would keep it from the folder of the sockets.
            "volumes": [_bind(socket_source, Mount(socket_source, Path("/sockets"), is_writable=True))],
            "networks": {name: {"aliases": aliases} for name in networks},
            "dns": [anchor.NAME_SERVER],
            "dns_search": ["."],
            "sysctls": _sysctls(settings, of_network=True),
            "logging": {"driver": "json-file"},
        }

    def _replace_tmpfs(self, node: str, container: Settings, its_anchor: Settings) -> Settings:
        """Give both a volume in place of each tmpfs of the container, and return the definitions of those volumes."""
        container.pop("tmpfs", None)
        container["volumes"] = [volume for volume in container["volumes"] if volume.get("type") != "tmpfs"]
        definitions = {}
        for number, tmpfs in enumerate(tmpfs_of(self.services[node])):
            name = f"{node}.tmpfs-{number}"
            definitions[name] = tmpfs.definition | {"labels": self.labels}
            container["volumes"].append(volume_mount(name, tmpfs.target))
            its_anchor["volumes"].append(volume_mount(name, f"/{name}"))
        return definitions

    def _link_aliases(self, service: ComposeService) -> list[str]:
        """Return the names that others give a service with `links: ["service:alias"]`."""
        aliases = set()
        for other in self.services.values():
            for link in other.settings.get("links", ()):
                name, _, alias = link.partition(":")
                if name == service.name and alias:
                    aliases.add(alias)
        return sorted(aliases.difference(service.host_names))

    def _first_node_in(self, volumes_from: str) -> str:
        """Return an item of `volumes_from`, such as "service:ro", with the service replaced by its first node."""
        name, colon, mode = volumes_from.partition(":")
        for node, service in self.services.items():
            if service.name == name:
                return node + colon + mode
        return volumes_from


def _sysctls(service: Settings, *, of_network: bool) -> Settings:
    """Return a service's kernel settings for the network if `of_network` is set, and otherwise its other settings.

    The two are split because the anchor owns the network.
    """
    return {name: value for name, value in service.get("sysctls", {}).items() if name.startswith("net.") == of_network}


def _bind(source: Path, mount: Mount) -> Settings:
    bind = {"type": "bind", "source": str(source), "target": str(mount.target), "read_only": not mount.is_writable}
    if not mount.selinux:
        return bind
    # Always use SELinux's shared label "z". Replicas mount the same copy, and the private label "Z" would let only one
    # of them in.
    return bind | {"bind": {"selinux": "z", "create_host_path": True}}
