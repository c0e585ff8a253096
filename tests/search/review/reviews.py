"""Builds the files of small design reviews, and runs them."""

from pathlib import Path

from chaosctl.experiment.review import load_review
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.review import create_folder, run_review


def store(pattern, east, west, **system):
    """Return a design whose clients and nodes are in two regions."""
    return {
        "system": {"pattern": pattern, "nodes": len(east + west), **system},
        "workload": {"rate": 20, "regions": ["east", "west"]},
        "network": {"regions": {"east": east, "west": west}, "round_trips": {"east": {"west": "30ms"}}},
    }


def pair(operator_delay=None, **options):
    design = store("primary-backup", ["n1"], ["n2"], options=options)
    if operator_delay:
        design["system"]["operator_delay"] = operator_delay
    return design


def shop(pattern, **options):
    plenty = {"items": 10, "units": 1_000_000, "customers": 20, "balance": 100_000_000}
    return {
        "system": {"pattern": pattern, "nodes": ["hub", "order", "stock", "payment"], "options": plenty | options},
        "workload": {"kind": "order", "rate": 10, "options": {"audits": 0}},
    }


def crash(target, duration):
    return {"kind": "crash", "target": target, "duration": duration}


def link_cut(duration):
    return {"kind": "partition", "shape": "link", "from": "east", "to": "west", "duration": duration}


def isolation(target, duration):
    return {"kind": "partition", "shape": "isolate", "target": target, "duration": duration}


HOT = pair(failover="automatic")
RAFT = store("raft", ["n1", "n2"], ["n3"])


def review_of(designs, faults, budget=("downtime < 5s",), seeds=1):
    """Return the document of a review. Each fault happens twice a year."""
    yearly = [{"name": name, "per_year": 2, **fault} for name, fault in faults.items()]
    file = Path("review.toml")
    file.write_text(dump_tables({"expect": {"thresholds": list(budget)}, "faults": yearly, "designs": designs}))
    review = load_review(file, catalogue())
    folder = create_folder(review, range(seeds), Path("results"))
    return run_review(review, range(seeds), folder, None, lambda _finished, _total: None)


def cell_of(design, fault, budget=("downtime < 5s",)):
    [row] = review_of({"design": design}, {"fault": fault}, budget)["designs"]
    [cell] = row["cells"]
    return cell


def harm_of(cell, name="downtime"):
    [harm] = [harm for harm in cell["harms"] if harm["name"] == name]
    return harm
