"""Repeats a simulation that already has its verdict, to explain that verdict.

`causes.py` proves which faults a failure needs, and `deciding.py` finds a command that decides an unknown run. Nobody
has asked for these repeats, so `budget.py` limits them, and they never change the verdict.
"""
