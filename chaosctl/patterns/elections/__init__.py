"""Who leads, and who has failed: bully, ring, lease and failure detectors. Raft's election is in `consensus/`."""
