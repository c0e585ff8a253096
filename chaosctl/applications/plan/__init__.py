"""Chooses the trials of a search from the recorded warm-up. Start reading at `trials.py`."""
