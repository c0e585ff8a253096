"""What a report says first. Start with `summary.py`, which puts the other modules together."""
