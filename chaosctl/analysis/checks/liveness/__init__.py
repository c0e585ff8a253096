"""Checks that a system answers, and serves again after its faults."""
