"""Steps the wall clock of single programs, on Linux. Start with `wall_clock.py`."""
