"""What happened in a run: its `facts`, which a pattern tells as an `outline`, and a service `by_fault`."""
