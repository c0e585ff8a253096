"""The extra terms by which `chaosctl list` finds built-in experiments, besides the words of their descriptions.

`TOPICS` has terms from textbooks. `SEARCH_TERMS` has Chinese terms, and English words that no description contains.
"""

import re
from functools import cache
from typing import NamedTuple

from chaosctl.experiment.library import built_in_names
from chaosctl.experiment.suggestions import SYNONYMS


class Topic(NamedTuple):
    """A textbook term, and the arguments of a chaosctl command that demonstrates it."""

    term: str
    command: str
    prefixes: tuple[str, ...] = ()
    """The prefixes of the names of experiments whose descriptions `chaosctl list` should begin with the term.

    They are needed only if the names themselves do not tell the term.
    """
    synonym: str = ""
    """Another term by which a search finds the topic."""


TOPICS = (
    Topic("elections", "run raft-election/leader-crash"),
    Topic("leader and workers", "run leader-workers/no-standby"),
    Topic("hot, cold standby", "compare leader-workers/{hot,cold}-automatic \\\n    --seeds 9 --metric failover-time"),
    Topic("split brain", "run split-brain/no-quorum"),
    Topic("no split brain", "run split-brain/majority-quorum"),
    Topic("CAP, CP and AP", "compare cap/{multi-paxos,eventual} --seeds 9", ("cap/",)),
    Topic("BASE", "run orders/partition", ("base/", "orders/")),
    Topic("XA, 2PC", "run two-phase-commit/coordinator-crash", ("two-phase-commit/",)),
    Topic("TCC", "run tcc/lost-try"),
    Topic("transactional message", "run transactional-message/producer-crash", synonym="message transaction"),
    Topic("transactional outbox", "run outbox/resend", ("outbox/",), synonym="local message table"),
    # The duel is simulated, because it is a race of milliseconds that real processes do not repeat.
    Topic("Paxos", "run --simulate paxos/duel"),
    Topic("Paxos, one role each", "run paxos/separate-roles"),
    Topic(
        "contention",
        "compare transfers/contention --seeds 9 \\\n"
        "    --vary system.pattern=two-phase-commit,tcc --set workload.options.hotspot=1",
        ("transfers/contention",),
    ),
)

_ELECTIONS = ("failover/", "elections/", "raft-election/", "bully/", "ring/", "lease/")
_TRANSACTIONS = (
    "transactions/",
    "transfers/",
    "two-phase-commit/",
    "tcc/",
    "saga/",
    "outbox/",
    "transactional-message/",
)

SEARCH_TERMS: dict[str, tuple[str, ...]] = {
    # Distributed, do not distribute, sub-services, microservices, splitting.
    "分布式 不要分布 子业务 微服务 拆分": ("base/", "cap/single", "cap/multi-paxos"),
    # Cluster, server, replica, data replica, fault tolerance.
    "集群 服务器 副本 数据副本 容错性": ("base/replicated", "cap/"),
    # Centralized, leader, worker machine, assigning tasks, single point of failure.
    "中心化 领导 领导者 工作机器 分配任务 worker leader-and-workers 单点问题 单点故障": ("leader-workers/",),
    # Bottleneck, capacity, performance, throughput, concurrency.
    "瓶颈 能力问题 性能 吞吐量 高并发 并发量": ("leader-workers/bottleneck", "transfers/contention"),
    # Primary and standby; hot and cold standby; automatic and manual failover.
    "主备 备机": ("leader-workers/hot-", "leader-workers/cold-", "primary-backup/"),
    "热备 hot-standby": ("leader-workers/hot-",),
    "冷备 cold-standby": ("leader-workers/cold-",),
    "自动切换": ("leader-workers/hot-automatic", "leader-workers/cold-automatic", "primary-backup/automatic-"),
    "手动切换": ("leader-workers/hot-manual", "leader-workers/cold-manual"),
    # Design review, choosing a technology, disaster recovery.
    "设计评审 技术选型 容灾 rto rpo": ("review/",),
    # Crash, outage, node failure.
    "崩溃 宕机 节点故障": ("leader-workers/no-standby", "leader-workers/leader-crash", "failover/", "transactions/"),
    # Decentralized, leader election.
    "去中心化 选举 选举机制 选主 election elections leader-election": _ELECTIONS,
    # Split brain, conflicting data.
    "脑裂 数据冲突 冲突": ("split-brain/",),
    # Refusing service, majority, minority.
    "拒绝服务 多数派 少数派 no-split-brain": (
        "split-brain/majority-quorum",
        "split-brain/even-split-",
        "split-brain/one-way-majority-quorum",
    ),
    # The letters of CAP: consistency, availability, partition tolerance.
    "一致性 强一致性 可用性 高可用性 分区容错性 consistence consistency partition-tolerance": ("cap/",),
    # Network partition, network failure.
    "网络分区 网络故障": ("cap/", "split-brain/", "partial-links/"),
    # The letters of BASE: basically available, soft state, eventually consistent.
    "基本可用 主要可用 软状态 basically-available soft-state": ("base/", "orders/"),
    "最终一致性 eventually-consistent": ("base/", "orders/", "eventual/", "transactional-message/", "outbox/"),
    # Distributed transaction.
    "分布式事务": _TRANSACTIONS,
    # Two-phase commit, transaction manager, resource manager, coordinator.
    "两阶段提交 二阶段提交 事务管理器 本地资源管理器 协调者 调度者": ("two-phase-commit/", "transfers/contention"),
    # Contention, lock contention, hot spot.
    "争用 锁竞争 热点 lock-contention hot-spot hot-key": ("transfers/contention",),
    # Database.
    "数据库": ("two-phase-commit/postgresql-", "postgresql/", "mariadb/", "galera/"),
    # Trade, placing an order, order.
    "交易 下单 订单": ("orders/", "base/"),
    # Transactional message, broker, prepared or half message, checking back, message queue.
    "消息事务 事务消息 消息中间件 预备消息 半消息 回查 消息队列 mq message-transaction": ("transactional-message/",),
    # Local transaction, local message table, producer, consumer, periodic scan.
    "本地事务 本地消息表 消息生产方 消息消费方 定时扫描 local-message-table": ("outbox/",),
    # Retry, sending again, idempotence.
    "重试 重试发送 幂等": (
        "outbox/lossy",
        "outbox/not-idempotent",
        "saga/not-idempotent",
        "two-phase-commit/no-termination-protocol",
    ),
    # Compensation, compensating message, rollback.
    "补偿 业务补偿消息 回滚 compensation": ("outbox/compensation", "saga/"),
    # Reconciling and correcting accounts.
    "对账 补账 自动对账补账 reconciliation": ("outbox/reconcil",),
    # A try that comes after its cancel, a cancel without a try, reservation.
    "悬挂 空回滚 预留 try confirm cancel": ("tcc/",),
    # Consensus, proposal, chosen, and the three roles.
    "共识 提案 选定 提议者 接受者 学习者 角色 proposer acceptor learner": ("paxos/",),
}
"""Maps terms, separated by spaces, to the prefixes of their experiments' names. The comments translate the terms."""

ENDING = re.compile(
    r"(?<=\w{3})(ability|able|ations?|ated?|ates|ions?|enc(y|es?|ies)|ents?|ings?|ies|ied|ed|es|e|y|(?<!s)s)$"
)
"""Matches the suffix of an English word. Without it, "idempotency" and "idempotent" both become "idempot"."""


DOUBLED_LAST_LETTER = re.compile(r"(?<=([a-z]))\1$")
"""Matches the second of two equal letters at the end of a stem: "dropped" gives "dropp", and then "drop"."""


def stems_of(text: str) -> set[str]:
    """Return the stems of the English words in a text, which are the words without their suffixes.

    A search compares whole stems, so "CAP" does not find "capacity".
    """
    return {_stem(word) for word in re.findall(r"[a-z0-9]+", text.casefold())}


@cache  # The descriptions repeat most of their words.
def _stem(word: str) -> str:
    return DOUBLED_LAST_LETTER.sub("", ENDING.sub("", word))


def stems_that_find(name: str, description: str) -> set[str]:
    """Return the stems by which a search finds an entry: from its name, its description and the name's synonyms."""
    return stems_of(" ".join([name, description, *(SYNONYMS.get(part, "") for part in name.split("/"))]))


def experiments_for_term(phrase: str) -> list[str]:
    """Return the built-in experiments for a term of SEARCH_TERMS."""
    prefixes_by_term = {}
    for line, prefixes in SEARCH_TERMS.items():
        for term in line.split():
            prefixes_by_term[term] = prefixes

    wanted: tuple[str, ...] = ()
    for term in _terms_meant_by(phrase, list(prefixes_by_term)):
        wanted += prefixes_by_term.get(term, ())
    return [name for name in built_in_names() if name.startswith(wanted)]


def _terms_meant_by(phrase: str, terms: list[str]) -> list[str]:
    """Return the terms to look up for a phrase.

    Chinese has no spaces between words, so a Chinese phrase may contain several terms, or be a part of one. The longer
    term counts: "去中心化" (decentralized) does not find the experiments of "中心化" (centralized).
    """
    if phrase.isascii():
        return ["-".join(phrase.casefold().split())]

    contained = [term for term in terms if term in phrase.casefold()]
    if not contained:
        return [term for term in terms if phrase in term]
    longest = []
    for term in contained:
        is_part_of_another = any(term != other and term in other for other in contained)
        if not is_part_of_another:
            longest.append(term)
    return longest
