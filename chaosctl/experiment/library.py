"""The built-in experiments, and how `chaosctl run raft-election/leader-crash` finds one from any folder.

In a checkout they are in `experiments/`, in an installed wheel in `chaosctl/_experiments`. One experiment per folder
begins with the line `# Start here.`. A name has the form `folder/stem`, where the stem is the file's name without
".toml". `TOPICS` lets `chaosctl list` show the experiments under the terms that textbooks use, and
`SEARCH_TERMS` lets it search in Chinese, and for words that no description has.
"""

from pathlib import Path
from typing import NamedTuple

from chaosctl.experiment.suggestions import nearest_name
from chaosctl.support.errors import BadInput

START_MARKER = "# Start here."

_PACKAGE = Path(__file__).resolve().parent.parent


class Topic(NamedTuple):
    """A textbook term, how the names of its experiments begin, and the experiment to start with."""

    term: str
    prefix: str
    starting_experiment: str


TOPICS = (
    Topic("CAP", "cap/", "cap/multi-paxos"),
    Topic("BASE", "base/", "base/together"),
    Topic("XA, 2PC", "two-phase-commit/", "two-phase-commit/manager-crash"),
    Topic("TCC", "tcc/", "tcc/manager-crash"),
    Topic("local message table", "outbox/", "outbox/sender-crash"),
    Topic("hot standby", "leader-workers/hot-", "leader-workers/hot-automatic"),
    Topic("cold standby", "leader-workers/cold-", "leader-workers/cold-automatic"),
)

_ELECTIONS = ("takeover/", "elections/", "raft-election/", "bully/", "ring/", "lease/")
_TRANSACTIONS = ("transactions/", "transfers/", "two-phase-commit/", "tcc/", "saga/", "outbox/", "message-transaction/")

SEARCH_TERMS: dict[str, tuple[str, ...]] = {
    "分布式 不要分布 子业务 微服务 拆分": ("base/", "cap/single", "cap/multi-paxos"),
    "集群 服务器 副本 数据副本 容错性": ("base/replicated", "cap/"),
    "中心化 领导 领导者 工作机器 分配任务 worker 单点问题 单点故障": ("leader-workers/",),
    "瓶颈 能力问题 性能 吞吐量 高并发 并发量": ("leader-workers/bottleneck", "transfers/claim"),
    "主备 备机": ("leader-workers/hot-", "leader-workers/cold-", "primary-backup/"),
    "热备": ("leader-workers/hot-",),
    "冷备": ("leader-workers/cold-",),
    "自动切换": ("leader-workers/hot-automatic", "leader-workers/cold-automatic"),
    "手动切换": ("leader-workers/hot-manual", "leader-workers/cold-manual"),
    "崩溃 宕机 节点故障": ("leader-workers/none", "leader-workers/leader-crash", "takeover/", "transactions/"),
    "去中心化 选举 选举机制 选主": _ELECTIONS,
    "脑裂 数据冲突 冲突": ("split-brain/",),
    "拒绝服务 多数派 少数派": ("split-brain/two-three-refuses", "split-brain/two-two-", "split-brain/one-way-refuses"),
    "一致性 强一致性 可用性 高可用性 分区容错性 consistence consistency partition-tolerance": ("cap/",),
    "网络分区 网络故障": ("cap/", "split-brain/", "partial-links/"),
    "基本可用 主要可用 软状态 basically-available soft-state": ("base/", "orders/"),
    "最终一致性 eventually-consistent": ("base/", "orders/", "eventual/", "message-transaction/", "outbox/"),
    "分布式事务": _TRANSACTIONS,
    "两阶段提交 二阶段提交 事务管理器 本地资源管理器 协调者 调度者": ("two-phase-commit/", "transfers/claim"),
    "数据库": ("two-phase-commit/postgresql-", "postgresql/", "mariadb/", "galera/"),
    "交易 下单 订单": ("orders/", "base/"),
    "消息事务 事务消息 消息中间件 预备消息 半消息 回查 消息队列 mq": ("message-transaction/",),
    "本地事务 本地消息表 消息生产方 消息消费方 定时扫描": ("outbox/",),
    "重试 重试发送 幂等": ("outbox/lossy", "outbox/no-dedup", "saga/no-idempotence", "two-phase-commit/no-retry"),
    "补偿 业务补偿消息 回滚 compensation": ("outbox/refusals", "saga/"),
    "对账 补账 自动对账补账 reconciliation": ("outbox/reconcil",),
    "悬挂 空回滚 预留 try confirm cancel": ("tcc/",),
    "共识 提案 选定 提议者 接受者 学习者 角色 proposer acceptor learner": ("paxos/",),
}
"""Terms, separated by spaces, and how the names of their experiments begin."""


def experiments_for_term(phrase: str) -> list[str]:
    """Return the built-in experiments for a term of SEARCH_TERMS.

    Chinese has no spaces between words, so a Chinese phrase may contain several terms, or be a part of one. The longer
    term counts: "去中心化" does not find the experiments of "中心化".
    """
    terms = [(term, prefixes) for line, prefixes in SEARCH_TERMS.items() for term in line.split()]
    if phrase.isascii():
        wanted = ["-".join(phrase.casefold().split())]
    else:
        contained = [term for term, _ in terms if term in phrase.casefold()]
        wanted = [term for term in contained if not any(term != other and term in other for other in contained)]
        wanted = wanted or [term for term, _ in terms if phrase in term]
    prefixes = tuple(prefix for term, prefixes in terms if term in wanted for prefix in prefixes)
    return [name for name in experiment_names() if name.startswith(prefixes)]


def find_experiment(name_or_path: str) -> Path:
    """Resolve a path or the name of a built-in experiment. Raises BadInput, with the closest name, if neither exists.

    An existing path takes precedence, then `folder/stem`, then a stem that is unique among the built-in experiments.
    """
    path = Path(name_or_path)
    if not name_or_path.isprintable() or not name_or_path:
        raise BadInput(f"{name_or_path!r}: this is not a file name.")
    if path.is_file() or path.is_fifo():  # A shell's `<(command)` is a FIFO.
        return path

    requested_name = name_or_path.removesuffix(".toml").removeprefix("experiments/")
    built_in_names = experiment_names()
    if requested_name in built_in_names:
        return experiments_folder() / f"{requested_name}.toml"
    matches = [name for name in built_in_names if _stem(name) == requested_name]
    if len(matches) == 1:
        return experiments_folder() / f"{matches[0]}.toml"
    if matches:
        raise BadInput(f"{name_or_path}: several experiments have this name. Use {' or '.join(matches)}.")
    if path.is_dir():
        files = sorted(path.glob("*.toml"))
        hint = f"Name a file in it, such as {files[0]}." if files else "Name an experiment file."
        raise BadInput(f"{name_or_path}: this is a folder. {hint}")
    hint = _no_match_hint(path, requested_name, built_in_names)
    raise BadInput(f"{name_or_path}: no such file or built-in experiment. {hint}")


def experiments_folder() -> Path:
    """Return where the built-in experiments are."""
    return packaged_folder("experiments")


def packaged_folder(name: str) -> Path:
    """Return a top-level folder of the checkout, or the copy that pyproject.toml puts into the wheel."""
    installed = _PACKAGE / f"_{name}"
    return installed if installed.is_dir() else _PACKAGE.parent / name


def experiment_names() -> list[str]:
    """Return the names of all built-in experiments, `folder/stem`, sorted."""
    root = experiments_folder()
    return sorted(path.relative_to(root).with_suffix("").as_posix() for path in root.glob("*/*.toml"))


def is_starting_point(name: str) -> bool:
    """Return whether a built-in experiment is the one of its folder to start with."""
    return (experiments_folder() / f"{name}.toml").read_text(encoding="utf-8").startswith(START_MARKER)


def _no_match_hint(path: Path, requested_name: str, built_in_names: list[str]) -> str:
    """Return advice for a name that matches nothing. It may be a folder of built-in experiments, or misspelt."""
    for name in built_in_names:
        if name.startswith(f"{requested_name}/") and is_starting_point(name):
            return f"Start with {name}."
    closest = _closest_name(path, requested_name, built_in_names)
    return f"Did you mean {closest}?" if closest else "To list experiments, run `chaosctl list experiments`."


def _closest_name(path: Path, requested_name: str, built_in_names: list[str]) -> str | None:
    """Return a similar file in the same folder, or else a built-in experiment with a similar name or stem."""
    siblings = [str(file) for file in path.parent.glob("*.toml")] if path.parent.is_dir() else []
    if path.suffix == ".toml" and (sibling := nearest_name(str(path), siblings)):
        return sibling
    if path.is_absolute():
        return None
    if built_in := nearest_name(requested_name, built_in_names):
        return built_in
    stem = nearest_name(_stem(requested_name), [_stem(name) for name in built_in_names])
    return next((name for name in built_in_names if _stem(name) == stem), None)


def _stem(name: str) -> str:
    """Return "leader-crash" for "raft-election/leader-crash"."""
    return name.rpartition("/")[2]
