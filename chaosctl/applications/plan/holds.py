"""Chooses the messages that are held until something happens (`applications/execution/injection/holds.py`).

Such a trial is slow, because it waits for a timer of the application. So if several requests make the same kind of
call, that call is usually held in only one of them.

    what is held                                until
    a write under a lock                        the lock has expired
    a transaction that was announced            a check-back has asked for its outcome
    a call from one program to another          the caller has timed out, and has retried or compensated
    the commit of a row in a polled table       a later row has been polled

In a *check-back*, a service that was told of a coming transaction, such as a broker with a half message, asks what has
become of it. If the answer is "rolled back" and the held transaction then commits, the two disagree.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.applications.experiment.trials import ANOTHER_USER, ITSELF
from chaosctl.applications.plan.faults import hold_until
from chaosctl.applications.plan.races import race_at
from chaosctl.applications.plan.requests import RequestMessages
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.warm_up import KnownRequest, UsualMessage, WarmUp


def long_holds(requests: Sequence[RequestMessages]) -> list[PlannedTrial]:
    """Return one hold for each kind of call, in the request with the most commits that makes this call.

    Some holds are races, which send a second request meanwhile.
    """
    holds: dict[tuple[object, ...], PlannedTrial] = {}
    for request in sorted(requests, key=_busiest_first):
        links = {each.fault.link for each in holds.values()}
        candidates = [
            *_under_lock(request),
            *_announced_transactions(request),
            *_calls(request, links),
            *_inserts(request),
        ]
        for hold in candidates:
            fault = hold.fault
            assert fault.trigger, "a hold waits for a message"
            # Holds for a lock or a timer are planned once per route. Different statements on one table share a label,
            # and one route may guard its statement against coming late while another route does not.
            route = request.route if fault.held_until in ("lock-expiry", "timer") else ""
            holds.setdefault((fault.link, fault.trigger.message, fault.trigger.nth, fault.race, route), hold)
    return list(holds.values())


def _busiest_first(request: RequestMessages) -> tuple[bool, int]:
    """Return a key that sorts by the number of commits, with the requests that are refused or fail last."""
    return request.known.status.startswith(("4", "5")), -len(_commits(request.known))


def _under_lock(request: RequestMessages) -> Iterator[PlannedTrial]:
    """Yield races that hold each write under a lock until that lock expires.

    The second request must want the same lock, so we send the same request again. But that may do no harm even without
    a lock. So we also try a neighbouring request that takes this lock. If there is no such neighbour and the request is
    idempotent, we try the request of another user.
    """
    known, warm_up = request.known, request.warm_up
    if not known.lock:
        return
    rivals = [name for name in _neighbours(known, warm_up) if known.lock.name in warm_up.request(name).writes]
    guarded = list(map(str, known.lock.guarded))
    guarded_writes = [each for each in known.messages if str(each) in guarded]
    for write in guarded_writes:
        yield race_at(request, write, ITSELF, "lock-expiry")
        if rivals:
            yield race_at(request, write, rivals[0], "lock-expiry")
        elif known.is_idempotent:
            yield race_at(request, write, ANOTHER_USER, "lock-expiry")


def _neighbours(request: KnownRequest, warm_up: WarmUp) -> list[str]:
    """Return the later and the earlier requests with which it can be raced."""
    earlier = [each.name for each in warm_up.requests if request.name in each.raceable_neighbours]
    return request.raceable_neighbours + earlier


class _Transaction(NamedTuple):
    """A transaction that writes or locks something on a server."""

    writes: list[UsualMessage]
    commit: UsualMessage


def _announced_transactions(request: RequestMessages) -> Iterator[PlannedTrial]:
    """Yield holds of the transactions of an API that a check-back may give up on.

    We hold the first write, where the transaction has no lock that could keep the check-back waiting. We also hold the
    commit, where it has made all its checks. Each may show a bug that the other hides.
    """
    known, warm_up = request.known, request.warm_up
    if any(each.is_prepare for each in _commits(known)):
        return  # The branches of a two-phase commit only look like announcements.
    for program, service in warm_up.services.items():
        if service.role != "api":
            continue
        transactions, calls = _transactions_and_calls(program, known, warm_up)
        for writes, commit in transactions:
            if _is_announced(commit, calls, known, warm_up):
                yield hold_until(request, writes[0], "timer")
                yield hold_until(request, commit, "timer")


def _transactions_and_calls(
    program: str, request: KnownRequest, warm_up: WarmUp
) -> tuple[list[_Transaction], list[UsualMessage]]:
    """Return the transactions of a program, and its other calls that ask for a change, except for those to stubs."""
    transactions, calls = [], []
    for message in _commits(request):
        if message.source != program:
            continue
        role = warm_up.role_of(message.dest)
        if role == "server" and (writes := _writes_of(message, request)):
            transactions.append(_Transaction(writes, message))
        elif role != "stub":
            calls.append(message)
    return transactions, calls


def _is_announced(commit: UsualMessage, calls: list[UsualMessage], request: KnownRequest, warm_up: WarmUp) -> bool:
    """Return whether a service is called before a transaction, and is told its outcome or asks for it.

    For example, a program tells a broker to prepare a message, commits its order, and then tells the broker to send.
    """
    position = request.messages.index
    before = {each.dest for each in calls if position(each) < position(commit)}
    after = {each.dest for each in calls if position(each) > position(commit)}
    receives_outcome = not before.isdisjoint(after)
    may_check_back = any((callee, commit.source) in warm_up.links for callee in before)
    return receives_outcome or may_check_back


def _calls(request: RequestMessages, tested_links: set[tuple[str, str]]) -> Iterator[PlannedTrial]:
    """Yield a hold of each call between programs.

    A caller that only passes a request on has little to compensate, so its call is held only if no other hold
    tests that link yet.

    For example, a shop calls Try on the stock, Try on the wallet, and then Confirm on both. Each Try is held until the
    shop compensates. Each Confirm, like the call of a program that makes only one, is held until its timeout.
    """
    known, warm_up = request.known, request.warm_up
    commits = _commits(known)
    for call in commits:
        is_between_programs = warm_up.role_of(call.source) in ("api", "worker") and warm_up.role_of(call.dest) == "api"
        if not is_between_programs or call.nth > 1:
            continue
        of_caller = [each for each in commits if each.source == call.source]
        remote = [each for each in of_caller if warm_up.role_of(each.dest) != "server"]
        # The first call to a participant may be cancelled. A later one, such as a Confirm, is retried until it works.
        is_first = call is next(each for each in remote if each.dest == call.dest)
        only_passes_on = len(of_caller) == 1
        if not only_passes_on or (call.source, call.dest) not in tested_links:
            may_be_cancelled = is_first and len(remote) > 1
            yield hold_until(request, call, "compensation" if may_be_cancelled else "timeout")


def _inserts(request: RequestMessages) -> Iterator[PlannedTrial]:
    """Yield a hold of the commit of each insert into a polled table, until a later row has been polled.

    That row comes from another user, because two users rarely wait for each other's locks.
    """
    known, warm_up = request.known, request.warm_up
    if not known.is_async:
        return
    polled = set(warm_up.polled)
    inserts = {each.exchange for each in known.messages if each.has_insert and polled & set(each.writes)}
    for commit in _commits(known):
        program = warm_up.services.get(commit.source)
        # A single worker is taken to do one job at a time, so it would write no later row while it is held.
        can_be_overtaken = program and (program.role == "api" or program.replicas > 1)
        if commit.exchange in inserts and commit.nth == 1 and can_be_overtaken:
            yield race_at(request, commit, ANOTHER_USER, "poll")


def _commits(request: KnownRequest) -> list[UsualMessage]:
    return [each for each in request.messages if each.asks_to_commit]


def _writes_of(commit: UsualMessage, request: KnownRequest) -> list[UsualMessage]:
    """Return the statements of a transaction that write or lock."""
    statements = (each for each in request.messages if each.exchange == commit.exchange and not each.is_answer)
    return [each for each in statements if each.writes or each.locks]
