"""Analyzes a recording: its facts, checks, metrics and verdict. Nothing here needs a running system."""
