"""The step from format 3 to format 4."""

from chaosctl.recording.migration import OldFile, Step, Table

PAGING_BY_OPTION = {True: "next", False: "undeclared", None: "none"}
"""What the workload's option `follows_pages` meant. Only a collection that came over HTTP had it."""


def _add_paging(run: Table, _source: OldFile) -> None:
    """Format 3 recorded no second page, so the `next` of such a run stays unproven."""
    info = run["declared"]
    if info.get("subject_kind") == "service":
        follows_pages = info["workload_options"].get("follows_pages")
        info.setdefault("paging", PAGING_BY_OPTION[follows_pages])


STEP: Step = {"run.json": _add_paging}
