"""Find the sites of a request: the messages that it causes every time, at which a fault can therefore wait for it.

chaosctl first sends a few requests without a fault, and keeps the messages seen during each as a sample:

    first sample                    second sample
    api -> db: INSERT               api -> db: INSERT          a site
    api -> db: INSERT               api -> db: INSERT          a site: the same kind, with nth = 2
    api -> cache: SET                                          no site: it does not come every time
    worker -> db: SELECT            worker -> db: SELECT       a poll, which the idle application sends too

A poll is a site only where it carries the ID of the sampled request. Other messages need no ID. Many have none, such as
an ack or a job that names a row by its number.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.trials.client import CLIENTS_NAME, MessageKind, TrialClient
from chaosctl.runner.trials.walk import Sample, Target
from chaosctl.services.traffic.labels import asked_label

Messages = list[LabelledMessage]


class Link(NamedTuple):
    """Two services, in the direction of a message or a connection."""

    source: str
    dest: str


class Site(NamedTuple):
    """The nth message of its kind in a request."""

    message: MessageKind
    nth: int
    requires_id: bool
    """Whether `nth` counts only the messages that carry the request's ID."""
    is_answer: bool
    commits: bool
    """Whether the message asks for a lasting change, or confirms one."""
    exchange: tuple[int, int]
    """Its connection and its transaction in the newest sample."""

    @property
    def link(self) -> Link:
        return Link(self.message.source, self.message.dest)

    @property
    def connection(self) -> Link:
        """From the service that asks to the one that answers, whichever way this message goes."""
        return Link(self.caller, self.callee)

    @property
    def caller(self) -> str:
        return self.message.dest if self.is_answer else self.message.source

    @property
    def callee(self) -> str:
        return self.message.source if self.is_answer else self.message.dest

    @property
    def group(self) -> MessageKind:
        """The kind of the call that it belongs to, label included. A call and its answer have the same."""
        return MessageKind(self.caller, self.callee, asked_label(self.message.label))

    def __str__(self) -> str:
        if self.message.dest == CLIENTS_NAME:
            return f"the answer of {self.message.source} to the client"
        return f"{self.message} #{self.nth}" if self.nth > 1 else str(self.message)


def find_sites(target: Target, samples: Sequence[Sample], client: TrialClient) -> Iterator[Site]:
    """Yield a site for each message that all samples have, in the order of the newest sample."""
    by_sample = [_relevant_messages(target, sample) for sample in samples]
    min_counts = _min_counts(by_sample, client)
    min_counts_with_id = _min_counts([_messages_with_own_id(messages) for messages in by_sample], client)
    newest_sample = by_sample[-1]
    own_messages = set(_messages_with_own_id(newest_sample))

    seen_counts: Counter[MessageKind] = Counter()
    for message in newest_sample:
        kind = client.kind_of(message)
        is_also_sent_when_idle = kind in client.background_kinds  # Then only the ID tells our message from the others.
        always_has_id = min_counts_with_id[kind] == min_counts[kind]  # Then requiring the ID loses no site.
        requires_id = is_also_sent_when_idle or always_has_id
        if requires_id and message not in own_messages:
            continue

        seen_counts[kind] += 1
        min_count = min_counts_with_id[kind] if requires_id else min_counts[kind]
        if seen_counts[kind] <= min_count:
            exchange = message.connection, message.exchange
            yield Site(kind, seen_counts[kind], requires_id, message.is_answer, message.commits, exchange)


def unreachable_writes(target: Target, samples: list[Sample], sites: Iterable[Site], client: TrialClient) -> list[str]:
    """Return a gap for each link on which the request always commits something that no fault can aim at."""
    groups = {site.group for site in sites}

    def unreachable_by_link(sample: Sample) -> dict[Link, MessageKind]:
        # If a late write never has the same label, the request does not even seem to have work in the background.
        unstable = [message for message in sample.messages if client.kind_of(message) not in target.commits]
        messages = _messages_with_own_id([*_relevant_messages(target, sample), *unstable])
        commits = [client.kind_of(message) for message in messages if message.commits and not message.is_answer]
        return {
            Link(source, dest): MessageKind(source, dest, label)
            for source, dest, label in commits
            if MessageKind(source, dest, asked_label(label)) not in groups
        }

    *older, newest = map(unreachable_by_link, samples)
    return [
        f"No fault can aim at a write of {target.name}, because its label is never the same: {kind}."
        for link, kind in newest.items()
        if link.source != CLIENTS_NAME and all(link in others for others in older)
    ]


def _relevant_messages(target: Target, sample: Sample) -> Messages:
    """Return the messages at which a fault can change the result. Work that no trial can see is left out."""
    answered_ns = sample.answers[0].row.time
    return [message for message in sample.messages if target.is_async or message.time_ns <= answered_ns]


def _min_counts(samples: Sequence[Messages], client: TrialClient) -> Counter[MessageKind]:
    """Return how many messages of each kind every sample has at least."""
    min_counts = Counter(map(client.kind_of, samples[0]))
    for sample in samples[1:]:
        min_counts &= Counter(map(client.kind_of, sample))  # `&` keeps the smaller count of each key.
    return min_counts


def _messages_with_own_id(sample: Messages) -> Messages:
    """Return the messages with the ID of the sampled request. Late work of older requests has other IDs."""
    # `request_ns` is when the request that a message belongs to was sent. The sampled request is the newest one.
    newest_ns = max(message.request_ns or 0 for message in sample)
    return [message for message in sample if message.request_ns == newest_ns]
