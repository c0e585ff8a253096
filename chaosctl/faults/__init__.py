"""Fault injection: from a `[[faults]]` table of an experiment to its effects on nodes and links.

- `fault`: the base class. Its kinds are in `node_faults`, `link_faults`, `partition` and `command`.
- `schedule`: starts and ends faults, at the times from `plan` or when one of the `triggers` fires.
- `occurrence`: one application of a fault, to the nodes that `targets` resolves. These are its `hit`.
  `link_selection` resolves the links of a network fault.
- `row`: what the recording keeps of it. `wording` has the words that the sentences of all kinds share.
- `nodes`: combines overlapping faults on a node.
- `control`: the interface through which faults act on a run.
"""

__all__ = ["FAULTS"]

FAULTS: dict[str, str] = {
    "bandwidth": "chaosctl.faults.link_faults:Bandwidth",
    "clock": "chaosctl.faults.node_faults:Clock",
    "command": "chaosctl.faults.command:Command",
    "crash": "chaosctl.faults.node_faults:Crash",
    "delay": "chaosctl.faults.link_faults:Delay",
    "disconnect": "chaosctl.faults.node_faults:Disconnect",
    "disk": "chaosctl.faults.node_faults:Disk",
    "duplicate": "chaosctl.faults.link_faults:Duplicate",
    "half-open": "chaosctl.faults.link_faults:HalfOpen",
    "loss": "chaosctl.faults.link_faults:Loss",
    "operator": "chaosctl.faults.node_faults:Operator",
    "partition": "chaosctl.faults.partition:Partition",
    "pause": "chaosctl.faults.node_faults:Pause",
    "reorder": "chaosctl.faults.link_faults:Reorder",
    "reset": "chaosctl.faults.link_faults:Reset",
    "stall": "chaosctl.faults.node_faults:Stall",
    "status": "chaosctl.faults.link_faults:Status",
}
"""The class of each `kind`, imported on first use."""
