"""What happened in a run, whatever it tests: its phases and steps, and when each node was down."""
