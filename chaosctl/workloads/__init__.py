"""Workloads, which choose the operations of a run, and the clients that send them.

- `workload`: the base class. Start here. Most other modules define one workload, or a family of them.
- `clients`: sends the operations at the times from `arrivals`, through the clients of a `client_pool`.
- `replies`: decides whether a reply means that the operation happened, did not happen, or may have happened.
- `operation_log`: writes the operations to the history, the record that checks and metrics read.
"""

WORKLOADS: dict[str, str] = {
    "echo": "chaosctl.workloads.maelstrom:Echo",
    "unique-ids": "chaosctl.workloads.maelstrom:UniqueIds",
    "broadcast": "chaosctl.workloads.maelstrom:Broadcast",
    "g-set": "chaosctl.workloads.maelstrom:GSet",
    "g-counter": "chaosctl.workloads.maelstrom:GCounter",
    "pn-counter": "chaosctl.workloads.maelstrom:PnCounter",
    "kafka": "chaosctl.workloads.kafka:Kafka",
    "key-value": "chaosctl.workloads.key_value:KeyValue",
    "queue": "chaosctl.workloads.queue:Queue",
    "lock": "chaosctl.workloads.lock:Lock",
    "set": "chaosctl.workloads.mergeable:Set",
    "counter": "chaosctl.workloads.mergeable:Counter",
    "leadership": "chaosctl.workloads.consensus:Leadership",
    "consensus": "chaosctl.workloads.consensus:Consensus",
    "suspects": "chaosctl.workloads.consensus:Suspects",
    "tasks": "chaosctl.workloads.tasks:Tasks",
    "fenced-work": "chaosctl.workloads.consensus:FencedWork",
    "bank": "chaosctl.workloads.bank:Bank",
    "order": "chaosctl.workloads.order:OrderWorkload",
    "account": "chaosctl.workloads.account:Account",
    "txn-list-append": "chaosctl.workloads.txn:TxnListAppend",
    "txn-rw-register": "chaosctl.workloads.txn:TxnRwRegister",
    "shop": "chaosctl.workloads.shop:Shop",
    "application": "chaosctl.workloads.application:ApplicationWorkload",
}
"""For each `workload.kind` of an experiment file, its class as "module:Class". A run imports only its own."""
