"""What stands behind the answers: anomalies with their evidence and logs, the tables, and what the run has left out."""
