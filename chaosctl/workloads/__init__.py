"""What clients do to a system: the operations they invoke, when, and what an answer means.

`WORKLOADS` is the registry: a workload's name to its class, loaded when a file names it.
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
