"""The report of a run in a terminal: live, on one screen, and in full."""
