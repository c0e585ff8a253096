"""Finds programs, chooses their user accounts, and intercepts their system calls for the faults that need that."""
