"""How does a report describe what the rules have found? Start reading at `symptoms.py`."""
