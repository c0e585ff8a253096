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
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.drivers.trial_client import MessageKind, TrialClient
from chaosctl.runner.drivers.trials import Sample


class Site(NamedTuple):
    """The nth message of its kind in a request."""

    operation: str
    message: MessageKind
    nth: int
    requires_id: bool
    """Whether `nth` counts only the messages that carry the request's ID."""
    is_answer: bool
    commits: bool
    """Whether the message asks for a lasting change, or confirms one."""
    leads_to_commit: bool
    """Whether only the rest of its transaction lies between this message and the commit."""

    @property
    def caller(self) -> str:
        return self.message.dest if self.is_answer else self.message.source

    @property
    def callee(self) -> str:
        return self.message.source if self.is_answer else self.message.dest

    def __str__(self) -> str:
        return f"{self.message} #{self.nth}" if self.nth > 1 else str(self.message)


def find_sites(operation: str, samples: Sequence[Sample], client: TrialClient) -> Iterator[Site]:
    """Yield a site for each message that all samples have, in the order of the newest sample."""
    min_counts = _min_counts(samples, client)
    min_counts_with_id = _min_counts([_messages_with_own_id(sample) for sample in samples], client)
    newest_sample = samples[-1]
    own_messages = _messages_with_own_id(newest_sample)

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
            yield Site(
                operation=operation,
                message=kind,
                nth=seen_counts[kind],
                requires_id=requires_id,
                is_answer=message.is_answer,
                commits=message.commits,
                leads_to_commit=_leads_to_commit(message, newest_sample, client),
            )


def _min_counts(samples: Sequence[Sample], client: TrialClient) -> Counter[MessageKind]:
    """Return how many messages of each kind every sample has at least."""
    min_counts = Counter(map(client.kind_of, samples[0]))
    for sample in samples[1:]:
        min_counts &= Counter(map(client.kind_of, sample))  # `&` keeps the smaller count of each key.
    return min_counts


def _messages_with_own_id(sample: Sample) -> list[LabelledMessage]:
    """Return the messages with the ID of the sampled request. Late work of older requests has other IDs."""
    # `request_ns` is when the request that a message belongs to was sent. The sampled request is the newest one.
    newest_ns = max(message.request_ns or 0 for message in sample)
    return [message for message in sample if message.request_ns == newest_ns]


def _leads_to_commit(message: LabelledMessage, sample: Sample, client: TrialClient) -> bool:
    """Return whether the caller talks to nobody else until it commits the transaction of this message."""
    if message.commits or not message.connection:  # Messages of clients have no connection number.
        return False
    caller = message.dest if message.is_answer else message.source
    for later in sample[sample.index(message) + 1 :]:
        if later.source != caller or client.is_background(later):
            continue
        is_same_transaction = later.connection == message.connection and later.exchange == message.exchange
        if not is_same_transaction:
            return False
        if later.commits:
            return True
    return False
