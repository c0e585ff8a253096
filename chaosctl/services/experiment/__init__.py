"""What `[system.services]` means beyond its keys, and what chaosctl fills in for it.

Start with `defaults.py`. It chooses a workload from `workloads.py`, and faults from `default_plan.py` or
`quick_plan.py`, which share `plan_rows.py`. `step.py` divides faults into steps, and `drawn_steps.py` has those of
`explore`. Which service calls which follows from their placeholders (`connections.py`). `validation/` then finds the
errors in the tables. The loader of the core reaches all this through `validation/scope.py`.
"""
