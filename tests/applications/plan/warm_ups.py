"""Builds the traffic of a warm-up by hand, and the plan of trials that follows from it."""

from itertools import count

from chaosctl.applications.plan.trials import default_plan
from chaosctl.applications.records.warm_up import CLIENTS, KnownRequest, KnownService, UsualMessage, WarmUp

ROLES = {"api": "api", "wallet": "api", "worker": "worker", "db": "server", "queue": "server", "bank": "stub"}
_exchanges = count(1)


def ask(label, source="api", dest="db", *, exchange=0, nth=1, commits=False, **fields):
    """Return a call with its answer."""
    both = {"exchange": exchange or next(_exchanges), "nth": nth, "commits": commits}
    return [
        UsualMessage(source=source, dest=dest, label=label, **both, **fields),
        UsualMessage(source=dest, dest=source, label=f"answer to {label}", is_answer=True, **both),
    ]


def sql(label, source="api", **fields):
    """Return a statement such as "UPDATE stock". Outside a transaction, a write commits."""
    verb, table, *lock = label.split()
    if verb == "SELECT":
        return ask(label, source, reads=[table], locks=bool(lock), **fields)
    return ask(label, source, writes=[table], commits="exchange" not in fields, **fields)


def transaction(*labels, name="COMMIT"):
    exchange = next(_exchanges)
    statements = [message for label in labels for message in sql(label, exchange=exchange)]
    return [*ask("BEGIN", exchange=exchange), *statements, *ask(name, exchange=exchange, commits=True)]


def charge(label="POST /charges", **fields):
    return ask(label, dest="bank", **{"commits": True, "is_refusable": True} | fields)


def request(*parts, name="pay", **fields):
    called, answered = ask(name, CLIENTS, "api")
    return KnownRequest(name=name, messages=[called, *(each for part in parts for each in part), answered], **fields)


def warm_up_of(*requests, workers=1, links=(), **fields):
    messages = [
        message for each in requests for message in each.messages if CLIENTS not in (message.source, message.dest)
    ]
    used = {(each.dest, each.source) if each.is_delivery else (each.caller, each.callee) for each in messages}
    names = {"api", *(name for link in (*used, *links) for name in link)}
    services = {
        name: KnownService(role=ROLES[name], replicas=workers if name == "worker" else 1) for name in sorted(names)
    }
    return WarmUp(services=services, requests=list(requests), links=sorted({*used, *links}), **fields)


def plan_of(*requests, **fields):
    return default_plan(warm_up_of(*requests, **fields), requests)


def places(plan, action):
    """Return the labels at which the trials with this action wait, in the order of the plan."""
    triggers = [trial.fault.when for trial in plan if trial.name.startswith(f"{action} at ")]
    return [when.message + (f" #{when.nth}" if when.nth > 1 else "") for when in triggers]


ORDER = transaction("SELECT stock", "UPDATE stock", "INSERT orders")
SELL = sql("SELECT stock") + sql("UPDATE stock")
