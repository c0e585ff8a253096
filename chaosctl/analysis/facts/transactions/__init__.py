"""What became of distributed transactions and messages, and of the money and goods that they move."""
