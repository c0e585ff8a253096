"""What decides when each fault comes: the clock, the recovery from the last fault, or a search."""
