"""Checks for counters, sets, queues, logs, locks and IDs."""
