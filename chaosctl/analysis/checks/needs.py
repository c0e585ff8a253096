"""The preconditions that a recording must meet before a check runs, so that no check passes vacuously.

    needs = (Succeeded("read", "txn"), CompleteRun())

All needs of a check must be met. Of several names in one need, any one is enough. An unmet need makes the result
unknown, with the advice to run longer if that may help, and otherwise to remove the check.

Some needs also have `why_unmet`, as those of metrics do. It tells from the experiment file that no run can meet the
need, so a file that names such a check is an error.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from chaosctl.analysis.facts.consensus.named_leaders import named_leaders
from chaosctl.analysis.findings.advice import not_applicable, too_few_operations, unmatched_responses_clause
from chaosctl.analysis.findings.result import CheckResult, untested
from chaosctl.recording.events import was_emitted
from chaosctl.recording.recording import Recording
from chaosctl.recording.semantics import DataType, Semantics, is_meant_by
from chaosctl.support.user_code import is_user_file

if TYPE_CHECKING:
    from chaosctl.experiment.validation.scope import Scope
    from chaosctl.node.pattern import Pattern


class Need(Protocol):
    """One entry of `Check.needs`."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        """Return an unknown result that says what the recording lacks, or None if it lacks nothing."""


class Sent:
    """A client sent one of these operations, given by their verbs or their names. Without any, each one counts."""

    def __init__(self, *operations: str) -> None:
        self.operations = operations

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if any(self._includes(recording.info.semantics, row.f) for row in recording.operations):
            return None
        wanted = " or ".join(self.operations) or "operations"
        return self._unmet_for_names(recording) or too_few_operations(recording, f"Clients sent no {wanted}.")

    def why_unmet(self, scope: "Scope") -> str | None:
        if scope.operations == ():
            return "there are no clients"
        if scope.operations is None or any(self._includes(scope.semantics, name) for name in scope.operations):
            return None
        return f'the workload "{scope.workload}" has no operation {_quoted(self.operations)}'

    def _includes(self, semantics: Semantics | None, operation: str) -> bool:
        return not self.operations or is_meant_by(semantics, operation, self.operations)

    def _unmet_for_names(self, recording: Recording) -> CheckResult | None:
        """Return the result for a user's workload that has sent only other names, and declares no verbs for them."""
        names = {row.f for row in recording.operations}
        is_undeclared = recording.info.semantics is None and is_user_file(recording.info.workload)
        if not (is_undeclared and names) or any(self._includes(None, name) for name in names):
            return None
        why = f"No operation is called {_quoted(self.operations)}, and the workload declares no `semantics`."
        return untested(why).with_advice("Declare the verb of each operation there.")


class Succeeded(Sent):
    """One of these operations succeeded."""

    def __init__(self, operation: str, *others: str) -> None:
        super().__init__(operation, *others)

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if any(row.type == "ok" and self._includes(recording.info.semantics, row.f) for row in recording.operations):
            return None
        why = f"No {' or '.join(self.operations)} succeeded{unmatched_responses_clause(recording)}."
        return self._unmet_for_names(recording) or too_few_operations(recording, why)


class OfDataType:
    """The operations act on one of these data types: `add` may add to a set or to a sum.

    With `is_keyed`, there must also be many such objects, or only one. A workload without a declaration meets this
    need, because a file that names the check has then said what the operations mean.
    """

    def __init__(self, *data_types: DataType, is_keyed: bool | None = None) -> None:
        self.data_types = data_types
        self.is_keyed = is_keyed

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if self._allows(recording.info.semantics):
            return None
        return not_applicable(recording, f"This check is for {self._wanted()}.")

    def why_unmet(self, scope: "Scope") -> str | None:
        if self._allows(scope.semantics):
            return None
        return f'it is for {self._wanted()}, which the workload "{scope.workload}" does not have'

    def _allows(self, semantics: Semantics | None) -> bool:
        if semantics is None or semantics.data_type == "application":
            return True
        return semantics.data_type in self.data_types and self.is_keyed in (None, semantics.is_keyed)

    def _wanted(self) -> str:
        keys = {None: "", True: " with keys", False: " without keys"}[self.is_keyed]
        return f"the data type {_quoted(self.data_types)}{keys}"


class Reported:
    """A node reported one of these events."""

    def __init__(self, event: str, *others: str) -> None:
        self.events = (event, *others)

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if was_emitted(recording, *self.events):
            return None
        # A pattern reports more events in a longer run. Any other system may not know the event at all.
        untested_with_advice = too_few_operations if recording.info.subject_kind == "pattern" else not_applicable
        return untested_with_advice(recording, f"No node reported the event {_quoted(self.events)}.")

    def why_unmet(self, scope: "Scope") -> str | None:
        if scope.pattern is None or any(map(scope.can_report, self.events)):  # A program's events show only in a run.
            return None
        return f"{scope.pattern.name} has no event {_quoted(self.events)}"


class Reportable(Reported):
    """The nodes are able to report these events, whether or not they did so in this run.

    A check needs this if it passes when the events are absent, because their absence proves nothing in a system that
    never reports them. A pattern always meets this need. Any other system must have reported at least one of the
    events.
    """

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        return None if recording.info.subject_kind == "pattern" else super().unmet_in(recording)

    def why_unmet(self, scope: "Scope") -> None:  # noqa: ARG002 - every pattern meets it.
        return None


class Declared:
    """A pattern declares `what` the check is about. Of any other system, the check itself must find that out."""

    def __init__(self, what: str, is_declared_by: Callable[["Pattern"], object]) -> None:
        self.what = what
        self.is_declared_by = is_declared_by

    def unmet_in(self, recording: Recording) -> None:  # noqa: ARG002 - a recording does not have its pattern's code.
        return None

    def why_unmet(self, scope: "Scope") -> str | None:
        if scope.pattern is None or self.is_declared_by(scope.pattern):
            return None
        return f"{scope.pattern.name} has no {self.what}"


class RealPrograms:
    """The system is no pattern."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if recording.info.has_real_programs:
            return None
        return not_applicable(recording, "This check is only for services.")

    def why_unmet(self, scope: "Scope") -> str | None:
        return "it is only for services" if scope.pattern else None


class MessageLog:
    """The run logged the messages between the nodes."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if (recording.traffic and recording.traffic.types) or next(recording.messages(), None) is not None:
            return None
        return not_applicable(recording, "The run recorded no messages.")


class KnownQuorum:
    """The system declares the size of its quorum."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if recording.info.quorum is not None:
            return None
        return not_applicable(recording, "The pattern declares no quorum.")

    def why_unmet(self, scope: "Scope") -> str | None:
        return Declared("quorum", lambda pattern: pattern.quorum).why_unmet(scope)


class Terms:
    """Leaders report their term."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if recording.info.service.has_terms:
            return None
        return not_applicable(recording, "The `leader` request has no `extract` that gives the term.")


class NamedLeaders:
    """Followers name their leader: in an event, or in their response to the `leader` request."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if not recording.info.service.has_leader_request:
            return Reported("leader_seen").unmet_in(recording)
        if named_leaders(recording):
            return None
        why = "No follower's response to `leader` names the leader."
        return not_applicable(recording, why)

    def why_unmet(self, scope: "Scope") -> str | None:
        return Reported("leader_seen").why_unmet(scope)


class CompleteRun:
    """The run was not interrupted or truncated. A check that fails because something is absent needs this."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if recording.complete:
            return None
        return untested("The recording is incomplete, so this check has no result.")


def _quoted(names: tuple[str, ...]) -> str:
    return " or ".join(f'"{name}"' for name in names)
