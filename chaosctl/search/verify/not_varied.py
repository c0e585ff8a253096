"""What `verify` has not varied. The report lists it, because a bug may hide there even after a pass."""

from collections.abc import Iterator

from chaosctl.search.verify import Verification
from chaosctl.search.verify.scope import BoundedSystem

WHAT_INVARIANTS_MISS = (
    "Invariants skipped nodes that were down or starting. While a node was in the middle of a handler, the others ran "
    "only if it waited for a message, a timer or a slow fsync."
)


def held_fixed(search: Verification) -> Iterator[str]:
    """Yield a sentence for each thing that the search did not vary."""
    scope = search.scope
    if search.model.draws_numbers:
        yield "Only one value of each random draw was tried, so a bug that needs another may be missed."
    if search.model.reads_clock:
        yield "A node's clock advanced only when one of its timers fired. Clocks that drift or jump were not tried."
    yield "Stalls were not tried, so no handler was interrupted at a send, or at the start of a transaction."
    if scope.pattern.invariants:
        yield WHAT_INVARIANTS_MISS
    if scope.table.lost:
        yield f"These messages never arrived, because verify.lost names them: {', '.join(scope.table.lost)}."
    if not scope.has_named_bounds and "crash-all" not in scope.pattern.tolerates:
        yield f'At most {scope.limits.crashes} of the nodes crashed, because `Pattern.tolerates` lacks "crash-all".'
    if scope.requests and "duplicate-request" not in scope.pattern.tolerates:
        yield 'Each client request arrived once, because `Pattern.tolerates` lacks "duplicate-request".'
    if scope.has_ordered_links:
        yield from _held_fixed_by_order(scope)
    elif not scope.may_duplicate_between_nodes:
        yield 'No node received two identical messages from another, because `Pattern.tolerates` lacks "duplicate".'
    else:
        yield "A message that equals an earlier one counted as a duplicate, even if its node had sent both."
    starts = [start for state in search.model.unstarted.values() for start in state.reactions.values()]
    if any(start.after.is_syncing for start in starts):
        yield "No fsync during a node's first start was slow or interrupted by a crash."
    yield "Handlers of one node that were ready at the same moment ran in only one order."
    yield "Sets of strings were tried in only one order, because PYTHONHASHSEED fixes that order for each process."
    yield "If a client got several responses to one request, it took the first."
    yield "No disk lost fsynced data, and no operator intervened."
    if scope.plan.experiment.faults or scope.plan.experiment.expect.thresholds:
        yield "The faults and thresholds of the file did not apply within these bounds, as the search chose each step."


def _held_fixed_by_order(scope: BoundedSystem) -> Iterator[str]:
    yield "Reordering was not tried, because the links deliver in order (network.ordered)."
    if not scope.may_lose:
        yield 'A link dropped messages only after a crash, because `Pattern.tolerates` lacks "loss" and "partition".'
    if not scope.may_duplicate_between_nodes:
        yield 'No message of a node arrived twice, because `Pattern.tolerates` lacks "duplicate".'
    yield "Each resend or repeated response was a new message, so its timer or duplicate counted towards the bounds."
