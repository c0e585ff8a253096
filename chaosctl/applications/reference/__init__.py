"""What an application does without a fault. Start reading at `behavior.py`."""
