"""A simulated experiment whose service responds as one over HTTP does, with errors and a rate limit."""

from pathlib import Path

NOTES = f"""
name = "notes"
seed = 1
duration = "2s"
grace = "0s"
recovery_timeout = "5s"
system = {{ pattern = "{Path(__file__).with_name("limited_notes.py").as_posix()}", nodes = 1 }}
workload = {{ rate = 30, options = {{ sends = ["create", "read"] }} }}
"""
