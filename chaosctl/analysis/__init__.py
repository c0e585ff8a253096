"""Decides what a recording means: its history, checks, metrics and verdict. Nothing here needs a running system."""
