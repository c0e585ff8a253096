"""Did a trial end correctly? Start reading at `invariants.py`, which applies the other rules."""
