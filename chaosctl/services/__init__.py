"""Real programs: how they start, how clients reach them, and the Linux mechanisms behind their faults."""
