"""Reads what a request has changed: SQL rows, Redis keys and calls to stubs. Start at `changes.py`."""
