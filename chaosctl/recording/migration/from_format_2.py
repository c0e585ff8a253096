"""The step from format 2 to format 3, in which a reason has a claim, a detail and advice.

Format 2 did not record where a claim ends, so all that is not advice becomes the claim. `why` stays as it is.
"""

from chaosctl.recording.migration import OldFile, Step, Table


def _result(result: Table, prefix: str = "") -> None:
    """Add the parts of the reason to a check, a threshold or a verdict. `prefix` names the check in a verdict."""
    why = result.get("why", "")
    finding = result.get("why_without_advice") or why
    result.setdefault("claim", finding.removeprefix(prefix))
    result.setdefault("advice", why.removeprefix(finding).strip() if why.startswith(finding) else "")
    if cycle := result.get("cycle"):
        cycle.setdefault("is_claimed", why.startswith(cycle["name"]))


def _verdict(verdict: Table, _source: OldFile) -> None:
    _result(verdict, prefix=f"{verdict.get('cause')}: ")
    for result in [*verdict.get("checks", {}).values(), *verdict.get("thresholds", [])]:
        _result(result)


def _add_claim(example: Table, *checks: str) -> None:
    """Add the claim of a run that a search quotes. Its `why` may begin with one of these checks, and end with a log."""
    claim = example["why"].partition("\n")[0]
    for check in checks:
        claim = claim.removeprefix(f"{check}: ")
    example.setdefault("claim", claim)


def _explore(document: Table, source: OldFile) -> None:
    if "findings" not in document:  # The search of an application has those, and quotes no verdict.
        _sweep(document, source)


def _sweep(sweep: Table, _source: OldFile) -> None:
    for group in filter(None, [*sweep["groups"], *sweep["unknown"], *sweep["errors"], sweep["worst"]]):
        _add_claim(group, group["cause"])
    for threshold in sweep["thresholds"]:
        _result(threshold["worst"])
    if shrunk := sweep.get("shrunk"):
        _add_claim(shrunk, *shrunk["violates"])


def _verify(verification: Table, source: OldFile) -> None:
    verification.setdefault("claim", verification["why"])
    verification.setdefault("detail", "")
    if verification["swarm"]:
        _sweep(verification["swarm"], source)


def _compare(comparison: Table, _source: OldFile) -> None:
    for column in comparison["columns"]:
        for example in column["why"].values():
            _add_claim(example, *column["violated"])


STEP: Step = {
    "verdict.json": _verdict,
    "instance.json": _verdict,
    "sweep.json": _sweep,
    "explore.json": _explore,
    "verify.json": _verify,
    "compare.json": _compare,
}
