"""What `[system.services]` means beyond its keys, and what chaosctl fills in for it.

Start with `defaults.py`. It chooses a workload and its checks from `workloads.py`, and faults from `default_plan.py`.
The errors in these tables are found by `validation/services.py`.
"""
