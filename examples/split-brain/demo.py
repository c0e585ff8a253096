"""Run the two experiments of this directory, and print a short summary of what happened to the money.

`make demo` calls it. It uses what every program can use: `chaosctl run --json --all`, and the run's history.
Its own arguments, such as `--simulate`, go to that command.
"""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

HERE = Path(__file__).resolve().parent
CHAOSCTL = Path(sys.executable).with_name("chaosctl")

INTRODUCTION = """\
One bank account, replicated across five nodes. Clients withdraw and deposit
money through all nodes. For 1.5 s, a partition separates two nodes from three.
"""

CONCLUSION = """
The line quorum = "majority" in the experiment file prevents the loss.
In return, two nodes were unavailable during the partition.
Evidence:   {chaosctl} run {file}
Next page:  docs/tutorial.md"""


def main() -> int:
    """Summarize both runs. Return 0, or the exit code of a run that ended unexpectedly."""
    print(INTRODUCTION, flush=True)
    print('Run 1: both sides accept writes (quorum = "none")', flush=True)
    both = run("no-quorum.toml")
    if both["verdict"]["verdict"] != "fail":
        return tell_surprise(both)
    tell_sides(both)
    overdrawn = f" The account was overdrawn by {money}." if (money := metric(both, "overdraft")) else ""
    print(f"  ✗ {metric(both, 'lost-writes')} acknowledged writes were lost after the partition.{overdrawn}")

    print('\nRun 2: only a majority accepts writes (quorum = "majority")', flush=True)
    majority = run("majority-quorum.toml")
    if majority["verdict"]["verdict"] != "pass":
        return tell_surprise(majority)
    tell_sides(majority)
    print("  ✓ None of these was lost.")
    print(CONCLUSION.format(chaosctl=shortest(CHAOSCTL), file=shortest(HERE / "no-quorum.toml")))
    return 0


def run(name: str) -> dict:
    """Return the report of one run, or exit if the run produced none."""
    command = [CHAOSCTL, "run", "--json", "--all", *sys.argv[1:], HERE / name]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if not done.stdout:
        sys.exit(done.returncode)
    return json.loads(done.stdout)


def tell_sides(report: dict) -> None:
    """Print how many entries each side of the partition acknowledged or rejected during the partition."""
    start, end = (next(row for row in report["faults"] if row["phase"] == phase) for phase in ("applied", "healed"))
    with (Path(report["folder"]) / "history.jsonl").open(encoding="utf-8") as lines:
        rows = [row for row in map(json.loads, lines) if row["f"] in ("withdraw", "deposit")]
    answers, began = Counter(), {}
    for row in rows:
        if row["type"] == "invoke":
            began[row["process"]] = row["time"]
        elif start["time"] <= row["time"] < end["time"]:
            when = "before" if began[row["process"]] < start["time"] else "during"
            answers[row["node"], row["type"], when] += 1
    for side in sorted(start["groups"], key=len):
        before, during = (sum(answers[node, "ok", when] for node in side) for when in ("before", "during"))
        refused = sum(answers[node, "fail", "during"] for node in side)
        story = f"{before + during} withdrawals and deposits"
        if refused > during:  # Requests from before the partition are no part of this story.
            story = f"{during or 'nothing'} and rejected {refused} requests"
        print(f"    {', '.join(side):<14}acknowledged {story}", flush=True)


def metric(report: dict, name: str) -> int:
    """Return the value of a metric for the whole run."""
    return round(report["metrics"][name]["values"][0]["value"])


def tell_surprise(report: dict) -> int:
    """Report an unexpected result, and how to inspect it."""
    verdict = report["verdict"]
    print(f"  This result is unexpected. Its verdict is {verdict['verdict']}: {verdict['why']}")
    print(f"  To see more, run: {shortest(CHAOSCTL)} report {shortest(Path(report['folder']).absolute())}")
    return verdict["exit_code"] or 1


def shortest(path: Path) -> str:
    """Return a path as one would type it here."""
    return str(path.relative_to(Path.cwd())) if path.is_relative_to(Path.cwd()) else str(path)


if __name__ == "__main__":
    sys.exit(main())
