"""What do all trials of a search add up to? Start reading at `exploration.py`."""
