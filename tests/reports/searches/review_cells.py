"""Cells of a design review, as its document has them."""

FOLDER = "results/compare/2026-07-01T120000Z-0"


def exactly(value):
    return {"low": value, "high": value}


def harm(name, seconds, *, grows=False, regions=()):
    return {"name": name, "seconds": seconds, "grows": grows, "regions": [*regions]}


def at_least(value):
    return {"low": value, "high": None}


def cell_of(design, fault, verdict, keys):
    file = f"{design}/{fault}.toml"
    return {
        "design": design,
        "fault": fault,
        "verdict": verdict,
        "why": "" if verdict == "pass" else "It has a reason.",
        "option": "",
        "advice": "",
        "seeds": 1,
        "failed_seeds": int(verdict == "fail"),
        "failed_checks": [],
        "thresholds": [],
        "harms": [harm("downtime", {"low": 0, "high": 0.1})],
        "failing_share": 0,
        "is_partial_outage": False,
        "bad_minutes": exactly(0),
        "lost_writes": exactly(0),
        "rpo_s": exactly(0),
        "loses_all_data": False,
        "permanent_damage": "",
        "operator_command": "",
        "simulated_s": [2, 8],
        "skipped_s": 1790.0,
        "seed": 0,
        "file": file,
        "command": f"chaosctl run --simulate --seed 0 {FOLDER}/{file}",
        "run": "",
        **keys,
    }
