"""Checks for consensus, elections, leases, and leaders with workers."""
