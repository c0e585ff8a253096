"""Learns how an application behaves without faults: its messages, timers, locks and replicas. Start at `warm_up.py`."""
