"""Which node was the leader, which nodes were members, and which groups of them were a quorum."""
