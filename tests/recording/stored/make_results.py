"""Makes the archive of a new format, with one small result of each kind: make_results.py CHAOSCTL ARCHIVE.

Run it once, with the chaosctl that introduces the format. It needs PostgreSQL, and never replaces an archive.
"""

import gzip
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

EXAMPLES = Path(__file__).parents[3] / "examples"

FAILOVER = """duration = "1s"
system = { pattern = "primary-backup", options = { failover = "automatic", mode = "%s" } }
workload = { clients = 3, rate = 60 }
faults = [{ kind = "crash", target = "leader", at = "300ms", duration = "500ms" }]
"""
RAFT = """duration = "1s"
system = { pattern = "raft", nodes = 3 }
workload = { clients = 2, rate = 30 }
faults = [{ kind = "crash", target = "leader", at = "500ms", duration = "200ms" }]
"""
HINTS = """duration = "1s"
system = { pattern = "eventual", nodes = 3 }
workload = { clients = 2, rate = 30 }
faults = [{ kind = "crash", target = "n3", at = "300ms", duration = "300ms" }]
"""
SERVICE = """duration = "1s"
workload = { clients = 2, rate = 30 }
faults = [{ kind = "crash", target = "n1", at = "300ms", duration = "100ms" }]
[system]
nodes = 1
[system.service]
start = ["python3", "store.py", "{listen:8080}", "{data}", "--log-last"]
ready = "http://{listen:8080}"
operations.read = { get = "/{key}", missing = 404 }
operations.write = { put = "/{key}", body = "{value}" }
"""
REVIEW = """expect.thresholds = ["downtime < 5s"]
faults = [{ name = "leader-crash", kind = "crash", target = "leader", duration = "30m", per_year = 4 }]
designs.hot.system = { pattern = "primary-backup", options = { failover = "automatic" } }
designs.manual.system = { pattern = "primary-backup", operator_delay = "15m" }
"""
FILES = {
    "good.toml": FAILOVER % "synchronous",
    "bad.toml": FAILOVER % "asynchronous",
    "raft.toml": RAFT,
    "hints.toml": HINTS,
    "service.toml": SERVICE,
    "review.toml": REVIEW,
}

COMMANDS = {
    "raft": "run --simulate raft.toml --seed 1",
    "paxos": "run --simulate paxos/no-fault --seed 1",
    "hints": "run --simulate hints.toml --seed 1",
    "workers": "run --simulate leader-workers/hot-automatic --seed 1 --set workload.rate=10",
    "lost-writes": "run --simulate bad.toml --seed 1",
    "processes": "run good.toml --seed 1",
    "service": "run service.toml --seed 1",
    "swept": "sweep good.toml --seeds 2 --workers 1",
    "swept-failed": "sweep bad.toml --seeds 2 --workers 1",
    "explored": "explore bad.toml --seeds 2 --limit 3 --workers 1",
    "verified": "verify paxos/no-accept-quorum --workers 1 --time 20s",
    "application": "explore tickets.toml --workers 1 --only tickets",
    "compared": "compare good.toml --simulate --seeds 2 --vary system.options.mode=synchronous,asynchronous",
    "reviewed": "compare review.toml",
}


def main(chaosctl: Path, archive: Path) -> None:
    with tempfile.TemporaryDirectory() as work, tarfile.open(archive, "x:xz") as packed:
        folder = Path(work)
        _run_commands(chaosctl, folder)
        neutral_paths = {work: "/project", str(chaosctl.parents[2]): "/chaosctl", sys.base_prefix: "/python"}
        neutral_paths[f"{tempfile.gettempdir()}/chaosctl-private"] = "/private"
        _remove_paths(folder / "results", neutral_paths)
        packed.add(folder / "results", "results", filter=_without_owner)


def _run_commands(chaosctl: Path, folder: Path) -> None:
    for name, text in FILES.items():
        (folder / name).write_text(text)
    for name in ("snapshot/store.py", "tickets/tickets.py", "tickets/scenario.py", "tickets/tickets.toml"):
        shutil.copy(EXAMPLES / name, folder)
    environment = os.environ | {"PATH": f"{chaosctl.parent}{os.pathsep}{os.environ['PATH']}"}
    commands = [f"{command} --set name={name}" for name, command in COMMANDS.items()]
    for command in [*commands, "shrink lost-writes --limit 5"]:
        code = subprocess.run([chaosctl, *command.split()], cwd=folder, env=environment, check=False).returncode
        assert code in (0, 1, 4), f"`{command}` has no result"


def _remove_paths(results: Path, neutral_paths: dict[str, str]) -> None:
    """Replace the paths of this machine, and then let the digests vouch for the changed files."""
    for data in list(results.glob("**/nodes/*/data")):
        shutil.rmtree(data)
    for file in results.rglob("*"):
        if file.is_file() and not file.is_symlink():
            _replace_in(file, neutral_paths)
    for listing in results.rglob("digests.json"):
        names = json.loads(listing.read_text())
        digests = {name: hashlib.sha256((listing.parent / name).read_bytes()).hexdigest() for name in names}
        listing.write_text(json.dumps(digests, indent=2) + "\n")


def _replace_in(file: Path, neutral_paths: dict[str, str]) -> None:
    is_compressed = file.suffix == ".gz"
    original = gzip.decompress(file.read_bytes()) if is_compressed else file.read_bytes()
    content = original
    for path, neutral in neutral_paths.items():
        content = content.replace(path.encode(), neutral.encode())
    if content != original:
        times = file.stat()
        file.write_bytes(gzip.compress(content, mtime=0) if is_compressed else content)
        os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute(), Path(sys.argv[2]))
