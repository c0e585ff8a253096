"""Chooses the messages that are held until something happens (`applications/execution/injection/holds.py`).

Such a trial is slow, because it waits for a timer of the application. So if several requests make the same kind of
call, that call is usually held in only one of them.

    what is held                                until
    a write under a lock                        the lock has expired
    a transaction, or the claim of a job        a check-back or a sweeper has acted
    a call from one program to another          the caller has timed out, and has retried or compensated
    the commit after a prepared branch          a recovery has ended that branch of the two-phase commit
    the commit of a row in a polled table       a later row has been polled

For example, an API commits a "pending" order, and then its payment. While we hold the payment, a periodic job may find
the unfinished order, and cancel it. Such a job is a *sweeper*. In a *check-back*, a service that was told of a coming
transaction asks what has become of it.

A program with replicas needs fewer holds, because it also gets *failovers*: trials that pause a replica in its work.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from chaosctl.applications.experiment.trials import ANOTHER_USER, ITSELF, HoldEnd, Race, RaceEnd, race_against
from chaosctl.applications.records.warm_up import CLIENTS, KnownRequest, UsualMessage, WarmUp, route_of


class LongHold(NamedTuple):
    """The outline of a `HoldTrial`: which message of which request to hold, and until what event."""

    request: KnownRequest
    message: UsualMessage
    until: HoldEnd


class LongRace(NamedTuple):
    """The outline of a `RaceTrial` with `until`. `against` names its second request."""

    request: KnownRequest
    message: UsualMessage
    until: RaceEnd
    against: str


class _HoldKind(NamedTuple):
    """The plan has one hold of each kind."""

    message: str
    race: Race | None
    route: str


def long_holds(warm_up: WarmUp, requests: Sequence[KnownRequest]) -> list[LongHold | LongRace]:
    """Return one hold for each kind of call, in the request with the most commits that makes this call."""
    holds: dict[_HoldKind, LongHold | LongRace] = {}
    # Requests that are refused or fail come last.
    busiest_first = sorted(requests, key=lambda each: (each.status.startswith(("4", "5")), -len(_commits(each))))
    for request in busiest_first:
        links = {(each.message.source, each.message.dest) for each in holds.values()}
        candidates: list[LongHold | LongRace] = [
            *_under_lock(request, warm_up),
            *_local_transactions(request, warm_up),
            *_claimed_jobs(request, warm_up),
            *_calls(request, warm_up, links),
            *_after_prepare(request, warm_up),
            *_inserts(request, warm_up),
        ]
        for hold in candidates:
            # Holds for a lock or a timer are planned once per route. Different statements on one table share a label,
            # and one route may guard its statement against coming late while another route does not.
            route = route_of(request.name) if hold.until in ("lock-expiry", "timer") else ""
            race = race_against(hold.against) if isinstance(hold, LongRace) else None
            holds.setdefault(_HoldKind(str(hold.message), race, route), hold)
    return list(holds.values())


def _under_lock(request: KnownRequest, warm_up: WarmUp) -> Iterator[LongRace]:
    """Yield races that hold each write under a lock until that lock expires.

    The second request must want the same lock, so we send the same request again. But that may do no harm even without
    a lock. So we also try a neighbouring request that takes this lock. If there is no such neighbour and the request is
    idempotent, we try the request of another user.
    """
    if not request.lock:
        return
    rivals = [name for name in _neighbours(request, warm_up) if request.lock.name in warm_up.request(name).writes]
    guarded = list(map(str, request.lock.guarded))
    guarded_writes = [each for each in request.messages if str(each) in guarded]
    for write in guarded_writes:
        yield LongRace(request, write, "lock-expiry", ITSELF)
        if rivals:
            yield LongRace(request, write, "lock-expiry", rivals[0])
        elif request.is_idempotent:
            yield LongRace(request, write, "lock-expiry", ANOTHER_USER)


def _neighbours(request: KnownRequest, warm_up: WarmUp) -> list[str]:
    """Return the later and the earlier requests with which it can be raced."""
    earlier = [each.name for each in warm_up.requests if request.name in each.raceable_neighbours]
    return request.raceable_neighbours + earlier


class _Transaction(NamedTuple):
    """A transaction that writes or locks something on a server."""

    writes: list[UsualMessage]
    commit: UsualMessage


def _local_transactions(request: KnownRequest, warm_up: WarmUp) -> Iterator[LongHold]:
    """Yield holds of the transactions that a check-back or a sweeper may give up on.

    Of each program, we take the first and the last such transaction, and hold its first write. At that point, the
    transaction has no lock that could keep the timer waiting.
    """
    if any(each.is_prepare for each in _commits(request)):
        return  # `_after_prepare` covers these.
    for program, service in warm_up.services.items():
        is_single_worker = service.role == "worker" and service.replicas <= 1
        if service.role != "api" and not is_single_worker:
            continue  # A worker with replicas needs no such hold, because failovers pause it at each step.
        transactions, calls = _transactions_and_calls(program, request, warm_up)
        announced = [each for each in transactions if _is_announced(each.commit, calls, request, warm_up)]
        if announced and service.role == "api":
            yield from _check_back_holds(announced, request, warm_up)
        else:
            yield from _sweeper_holds(transactions, request, warm_up)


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
    is_told_outcome = not before.isdisjoint(after)
    may_check_back = any((callee, commit.source) in warm_up.links for callee in before)
    return is_told_outcome or may_check_back


def _check_back_holds(announced: list[_Transaction], request: KnownRequest, warm_up: WarmUp) -> Iterator[LongHold]:
    """Yield holds of the first write, and also of the commit, where the transaction has made all its checks.

    Each may show a bug that the other hides. We skip the commit if the timer needs a row that is locked by then.
    """
    for writes, commit in _first_and_last(announced):
        yield LongHold(request, writes[0], "timer")
        polled = _polled_before(commit, request, warm_up)
        if all(polled.isdisjoint(each.writes) for each in writes):
            yield LongHold(request, commit, "timer")


def _sweeper_holds(transactions: list[_Transaction], request: KnownRequest, warm_up: WarmUp) -> Iterator[LongHold]:
    """Yield holds of the SQL transactions that follow work which a poll can find."""
    in_sql = [each for each in transactions if each.writes[0].is_sql]
    after_polled_work = [each for each in in_sql if _polled_before(each.commit, request, warm_up)]
    for transaction in _first_and_last(after_polled_work):
        yield LongHold(request, transaction.writes[0], "timer")


def _polled_before(commit: UsualMessage, request: KnownRequest, warm_up: WarmUp) -> set[str]:
    """Return the polled tables and keys in which a sweeper could find unfinished work while this commit is held.

    These are the tables and keys that the commit's program, or a program that it calls, has written earlier in the
    request. Only the writes since the last of these events count:

    - Another program calls this program, or gets its answer. `_calls` already tests a delay between two calls.
    - The program receives a job, as when its own poll fetches the row.
    - The client gets its answer, if the program has replicas. Failovers pause the program in its work after that.

    For the payment of a "pending" order, the result is {"orders"} if the idle application polls that table.
    """
    earlier: list[UsualMessage] = []
    for each in request.messages[: request.messages.index(commit)]:
        is_other_call = each.callee == commit.source and warm_up.role_of(each.caller) in ("api", "worker")
        is_job = each.is_delivery and each.dest == commit.source
        is_left_to_failover = each.dest == CLIENTS and warm_up.services[commit.source].replicas > 1
        if is_other_call or is_job or is_left_to_failover:
            earlier.clear()
        elif each.asks_to_commit:
            earlier.append(each)

    callees = {each.dest for each in earlier if each.source == commit.source}
    written: set[str] = set()
    for each in earlier:
        if each.source == commit.source or each.source in callees:
            for statement in _writes_of(each, request):
                written.update(statement.writes)
    return written.intersection(warm_up.polled)


def _first_and_last(transactions: list[_Transaction]) -> list[_Transaction]:
    if len(transactions) <= 2:
        return transactions
    return [transactions[0], transactions[-1]]


def _claimed_jobs(request: KnownRequest, warm_up: WarmUp) -> Iterator[LongHold]:
    """Yield holds that stall a thread which has claimed a job in a table, so that another thread may get the same job.

    We hold two messages. At the answer to the claim, the thread has no lock yet that could keep another thread out. At
    the first write of its work, it has already made any check of its lease. A program with replicas is skipped, because
    failovers test both cases.
    """
    for program, service in warm_up.services.items():
        if service.replicas > 1:
            continue
        own = [each for each in request.messages if each.caller == program]
        claim = _first_claim(own)
        if claim is None:
            continue
        later_commits = [each for each in own[own.index(claim) :] if each.asks_to_commit]
        if not later_commits:
            continue
        yield LongHold(request, claim, "timer")
        writes = [each for each in _writes_of(later_commits[0], request) if each.writes]
        if writes:
            yield LongHold(request, writes[0], "timer")


def _first_claim(messages: list[UsualMessage]) -> UsualMessage | None:
    """Return the confirmation of the first SQL transaction that begins with the delivery of a job."""
    first_of_exchange: dict[int, UsualMessage] = {}
    for message in messages:
        first = first_of_exchange.setdefault(message.exchange, message)
        confirms_transaction = message.is_sql and message.confirms_commit
        if confirms_transaction and first.is_delivery:
            return message
    return None


def _calls(request: KnownRequest, warm_up: WarmUp, tested_links: set[tuple[str, str]]) -> Iterator[LongHold]:
    """Yield a hold of each call between programs.

    A caller that only passes a request on has little to compensate, so its call is held only if no other hold
    tests that link yet.

    For example, a shop calls Try on the stock, Try on the wallet, and then Confirm on both. Each Try is held until the
    shop compensates. Each Confirm, like the call of a program that makes only one, is held until its timeout.
    """
    commits = _commits(request)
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
            yield LongHold(request, call, "compensation" if may_be_cancelled else "timeout")


def _after_prepare(request: KnownRequest, warm_up: WarmUp) -> list[LongHold]:
    """Return a hold of the commit after the first prepared branch, if a program polls, and so may run a recovery."""
    if not warm_up.polls:
        return []
    for before, after in pairwise(_commits(request)):
        if before.is_prepare:
            return [LongHold(request, after, "recovery")]
    return []


def _inserts(request: KnownRequest, warm_up: WarmUp) -> Iterator[LongRace]:
    """Yield a hold of the commit of each insert into a polled table, until a later row has been polled.

    That row comes from another user, because two users rarely wait for each other's locks.
    """
    if not request.is_async:
        return
    polled = set(warm_up.polled)
    inserts = {each.exchange for each in request.messages if "INSERT " in each.label and polled & set(each.writes)}
    for commit in _commits(request):
        program = warm_up.services.get(commit.source)
        # A single worker is taken to do one job at a time, so it would write no later row while it is held.
        can_be_overtaken = program and (program.role == "api" or program.replicas > 1)
        if commit.exchange in inserts and commit.nth == 1 and can_be_overtaken:
            yield LongRace(request, commit, "poll", ANOTHER_USER)


def _commits(request: KnownRequest) -> list[UsualMessage]:
    return [each for each in request.messages if each.asks_to_commit]


def _writes_of(commit: UsualMessage, request: KnownRequest) -> list[UsualMessage]:
    """Return the statements of a transaction that write or lock."""
    statements = (each for each in request.messages if each.exchange == commit.exchange and not each.is_answer)
    return [each for each in statements if each.writes or each.locks]
