"""Injects the fault or the race of a trial while its request is in flight. Start at `injection.py`."""
