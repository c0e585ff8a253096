"""`--csv` prints each value once, and says which are missing or only lower bounds."""

import csv
import json
import re
import runpy
from pathlib import Path

import pytest

from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT
from tests.cli.commands import chaosctl, write
from tests.logs import renew_digests

PAGE = Path(__file__).parents[2] / "docs/reference/commands.md"

ENDLESS_OUTAGE = PASSING_EXPERIMENT + 'faults = [{ kind = "crash", target = "n1", at = "200ms" }]'


def rows_of(command):
    return list(csv.DictReader(chaosctl(f"{command} --csv").stdout.splitlines()))


@pytest.mark.thorough
@pytest.mark.processes
def test_report_and_sweep_agree_with_the_recorded_metrics():
    write({"it.toml": ENDLESS_OUTAGE})
    metrics = json.loads(chaosctl("run --simulate --json --all it.toml").stdout)["metrics"]
    recorded = [
        (name, value["value"], metric["unit"], str(bool(value["extra"].get("at_least"))))
        for name, metric in metrics.items()
        for value in metric["values"]
    ]
    rows = rows_of("report")
    shown = [(row["metric"], json.loads(row["value"] or "null"), row["unit"], row["is_lower_bound"]) for row in rows]
    assert shown == recorded
    assert {row["is_lower_bound"] for row in rows} == {"True", "False"}

    bounds = [
        value["extra"].get("bounds", [value["value"]] * 2) for each in metrics.values() for value in each["values"]
    ]
    for row, (at_least, at_most) in zip(rows, bounds, strict=True):
        assert json.loads(row["at_least"] or "null") == at_least
        assert json.loads(row["at_most"] or "null") == (None if row["is_lower_bound"] == "True" else at_most)
    assert any(row["at_most"] not in ("", row["at_least"]) for row in rows)

    def comparable(rows):
        return [row | {"variant": "", "run": ""} for row in rows if row["value"] and "node " not in row["slice"]]

    assert comparable(rows_of("sweep it.toml --first-seed 1 --seeds 1 --workers 1")) == comparable(rows)


@pytest.mark.thorough
def test_a_run_without_metrics_has_empty_values_and_results_cannot_plant_a_formula():
    write({"good.toml": PASSING_EXPERIMENT, "bad.toml": FAILING_EXPERIMENT})
    chaosctl("run --simulate -q .")
    Path("results/bad/latest/metrics.json").unlink()
    renew_digests(Path("results/bad/latest"))
    planted = {"=1+1": {"unit": " @A1\n\x1b", "values": [{"value": -1}]}}
    write({"results/good/latest/metrics.json": json.dumps(planted)})
    renew_digests(Path("results/good/latest"))
    bad, good = rows_of("report")
    assert (bad["verdict"], bad["value"]) == ("fail", "")
    assert (good["metric"], good["unit"], good["value"]) == ("'=1+1", r"' @A1\n\x1b", "-1.0")


@pytest.mark.conformance
@pytest.mark.processes
def test_the_docs_load_a_comparison_into_pandas():
    page = PAGE.read_text("utf-8").partition("## Load the numbers into pandas")[2]
    [(command, file, script)] = re.findall(r"(?s)```sh\nchaosctl (.*?) > (\S+).*?```python\n(.*?)```", page)
    write({file: chaosctl(command).stdout, "load.py": script})
    table = runpy.run_path("load.py")["availability"]
    assert table[["vary_nodes", "seed"]].to_numpy().tolist() == [
        [nodes, seed] for nodes in (3, 5) for seed in range(10)
    ]
    assert table["value"].between(0, 1).all()
    assert table["is_lower_bound"].dtype == bool
    assert [column for column in table if f"`{column}`" not in page] == []
