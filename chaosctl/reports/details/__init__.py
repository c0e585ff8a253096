"""What stands behind the answers: the harm with its evidence and logs, the tables, and what the run has left out."""
