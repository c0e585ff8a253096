"""Key-value stores, from a single node to CP and AP replication."""
