"""Finds the errors in the tables of services that no single key shows. Start reading at `scope.py`."""
