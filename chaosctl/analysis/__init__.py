"""Analyzes a recording: its history, checks, metrics and verdict. Nothing here needs a running system."""
