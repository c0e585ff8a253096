"""Finds the violations that the first part of a run already proves, so that the plan of a service can end early.

A *prefix* is the recording so far. It is not `complete`, and has no final reads. A *proof* is a violation in it that
the verdict would report however the run went on. So these are no proofs:

- a violation of a check that is not `is_decided_by_prefix`, such as a missing write that may still arrive
- a result that is only `overdue`
- a violation that may follow from a loss which the file accepts

A proof is no verdict. The final reads and all checks follow as usual.
"""

from collections.abc import Iterable, Mapping

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Check
from chaosctl.analysis.findings.result import CheckResult, Verdict
from chaosctl.analysis.verdict.accepted_losses import may_accept_loss
from chaosctl.analysis.verdict.checking import run_check_on_prefix
from chaosctl.recording.recording import Recording, RunInfo


def checks_with_proofs(check_names: Iterable[str], info: RunInfo) -> dict[str, Check]:
    """Return those of these checks that a prefix can decide, by name."""
    checks = {name: load_check(name, info=info) for name in check_names}
    return {name: check for name, check in checks.items() if check.is_decided_by_prefix}


def proofs_in(prefix: Recording, checks: Mapping[str, Check]) -> dict[str, CheckResult]:
    """Return the result of each check that this prefix has violated for good. `checks_with_proofs` gives the checks."""
    may_be_waived = may_accept_loss(prefix)
    proofs = {}
    for name, check in checks.items():
        if may_be_waived and not check.holds_despite_loss:
            continue
        result = run_check_on_prefix(name, check, prefix)
        if result and result.result is Verdict.FAIL and not result.overdue:
            proofs[name] = result
    return proofs
