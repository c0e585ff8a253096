"""How all reports write numbers, faults, commands and signs."""
