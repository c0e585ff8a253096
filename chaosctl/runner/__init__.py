"""Executes one run of an experiment. Start reading at `run.py`."""
