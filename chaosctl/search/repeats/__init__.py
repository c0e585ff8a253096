"""Repeats a run that already has its verdict, to explain that verdict. No repeat changes it.

`causes.py` proves which faults the failure of a simulation needs, and `deciding.py` finds a command that decides an
unknown one. Nobody has asked for these repeats, so `budget.py` limits them. `step_control.py` repeats one step of a
service's plan without its fault.
"""
