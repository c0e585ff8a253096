"""What became of the records of an API that makes its own IDs."""
