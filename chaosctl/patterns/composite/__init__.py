"""Whole systems: split brain, a leader with workers and a standby, and a shop in the style of BASE."""
