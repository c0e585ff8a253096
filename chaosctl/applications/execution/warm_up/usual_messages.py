"""Finds the messages that a request causes every time, at which a fault can therefore wait for it.

    first reference run             second reference run
    api -> db: INSERT               api -> db: INSERT          usual
    api -> db: INSERT               api -> db: INSERT          usual: the same kind, with nth = 2
    api -> cache: SET                                          not usual
    worker -> db: SELECT            worker -> db: SELECT       a poll, which the idle application sends too

A poll counts only where it carries the ID of the observed request. Other messages need no ID. Many have none, such as
an ack or a job that names a row by its number.
"""

from collections import Counter
from collections.abc import Sequence

from chaosctl.applications.execution.client import MessageKind, TrialClient
from chaosctl.applications.records.warm_up import CLIENTS, UsualMessage
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.traffic.labels import prepares_branch
from chaosctl.support.answer_labels import asked_label

Messages = list[LabelledMessage]


def usual_messages(reference_runs: Sequence[Messages], client: TrialClient) -> list[UsualMessage]:
    """Return the messages that all reference runs have, in the order of the last one."""
    min_counts = _min_counts(reference_runs, client)
    min_counts_with_id = _min_counts([_with_own_id(messages) for messages in reference_runs], client)
    own_messages = set(_with_own_id(reference_runs[-1]))

    usual = []
    seen_counts: Counter[MessageKind] = Counter()
    exchanges: dict[tuple[int, int], int] = {}
    asked = set()
    for message in reference_runs[-1]:
        kind = client.kind_of(message)
        is_also_sent_when_idle = kind in client.background_kinds  # Then only the ID tells our message from the others.
        always_has_id = min_counts_with_id[kind] == min_counts[kind]  # Then requiring the ID loses nothing.
        with_id = is_also_sent_when_idle or always_has_id
        seen_counts[kind] += not with_id or message in own_messages
        min_count = min_counts_with_id[kind] if with_id else min_counts[kind]
        if (with_id and message not in own_messages) or seen_counts[kind] > min_count:
            continue
        asked.add(kind)
        answers_poll = MessageKind(kind.dest, kind.source, asked_label(kind.label)) not in asked
        usual.append(
            UsualMessage(
                **kind._asdict(),
                nth=seen_counts[kind],
                with_id=with_id,
                is_answer=message.is_answer,
                commits=message.commits,
                is_prepare=not message.is_answer and prepares_branch(kind.label),
                is_delivery=kind.dest != CLIENTS and (answers_poll if message.is_answer else client.is_server(kind[0])),
                exchange=exchanges.setdefault((message.connection, message.exchange), len(exchanges)),
                reads=sorted(map(client.name_of, message.reads)),
                writes=sorted(map(client.name_of, message.writes)),
                locks=message.locks,
                is_refusable=message.is_refusable,
            )
        )
    return usual


def unreachable_writes(
    reference_runs: Sequence[Messages], usual: list[UsualMessage], client: TrialClient
) -> list[MessageKind]:
    """Return a commit for each link on which a request always commits something, but never with the same label."""
    known = {(each.caller, each.callee, asked_label(each.label)) for each in usual}

    def by_link(messages: Messages) -> dict[tuple[str, str], MessageKind]:
        commits = [client.kind_of(each) for each in _with_own_id(messages) if each.commits and not each.is_answer]
        return {(kind.source, kind.dest): kind for kind in commits if kind not in known and kind.source != CLIENTS}

    *older, newest = map(by_link, reference_runs)
    return [kind for link, kind in newest.items() if all(link in others for others in older)]


def _min_counts(reference_runs: Sequence[Messages], client: TrialClient) -> Counter[MessageKind]:
    """Return how many messages of each kind every reference run has at least."""
    min_counts = Counter(map(client.kind_of, reference_runs[0]))
    for reference_run in reference_runs[1:]:
        min_counts &= Counter(map(client.kind_of, reference_run))  # `&` keeps the smaller count of each key.
    return min_counts


def _with_own_id(reference_run: Messages) -> Messages:
    """Return the messages with the ID of the observed request. Late work of older requests has other IDs."""
    # `request_ns` is when the request that a message belongs to was sent. The observed request is the newest one.
    newest_ns = max((message.request_ns or 0 for message in reference_run), default=0)
    return [message for message in reference_run if message.request_ns == newest_ns]
