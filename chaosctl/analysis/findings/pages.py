"""The result for a collection that may be only its first page, with the key that decides it."""

from chaosctl.analysis.findings.result import CheckResult, untested
from chaosctl.recording.recording import Recording


def only_first_page(recording: Recording, why: str) -> CheckResult:
    """Return an unknown result with this reason. `facts/data/pages.py` decides when it applies."""
    operation = "list" if recording.info.data_type == "records" else "read"
    if recording.info.service.paging == "next":
        correction = (
            f"`{operation}` has never found a second page, so correct its `next`, {{page}} or {{offset}}, "
            "or use smaller pages."
        )
    else:
        correction = (
            f"Set `next` in `{operation}` to where a page names the next one, "
            "or write {page} or {offset} in its request."
        )
    return untested(why).with_advice(f"{correction} If there are no pages, set `next = false`.")
