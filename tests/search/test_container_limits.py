"""In a container, a search counts on the container's CPU and memory, and not on those of its large host."""

from types import SimpleNamespace

import pytest

from chaosctl.support import machine

HOST = (64, 9000)


def version_2(quota, limit):
    return {
        "cpu.max": f"{quota} 100000",
        "memory.max": limit,
        "memory.current": 300,
        "memory.stat": "active_file 7\ninactive_file 100",
    }


def version_1(quota, limit):
    return {
        "cpu/cpu.cfs_quota_us": quota,
        "cpu/cpu.cfs_period_us": 100_000,
        "memory/memory.limit_in_bytes": limit,
        "memory/memory.usage_in_bytes": 300,
        "memory/memory.stat": "inactive_file 100\nactive_file 7",
    }


@pytest.mark.parametrize(
    ("files", "cores_and_bytes"),
    [
        pytest.param({}, HOST, id="no cgroup"),
        pytest.param(version_2("max", "max"), HOST, id="no limits"),
        pytest.param(version_1(-1, 2**63 - 4096), HOST, id="no limits in version 1"),
        pytest.param(version_2(200_000, 1000), (2, 800), id="limits"),
        pytest.param(version_1(200_000, 1000), (2, 800), id="limits in version 1"),
        pytest.param(version_2(25_000, "max"), (1, 9000), id="part of a core"),
        pytest.param(version_2(10_000_000, 99_000), HOST, id="more than the host has"),
    ],
)
def test_the_lower_of_host_and_container_counts(files, cores_and_bytes, tmp_path, monkeypatch):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(HOST[0]), raising=False)
    monkeypatch.setattr("os.cpu_count", lambda: HOST[0])  # macOS has no affinity.
    monkeypatch.setattr("psutil.virtual_memory", lambda: SimpleNamespace(available=HOST[1]))
    monkeypatch.setattr(machine, "CGROUP", tmp_path)
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")

    assert (machine.core_count(), machine.available_bytes()) == cores_and_bytes
