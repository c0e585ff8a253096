"""What every other package may use: errors, units, text, secrets, the user's code and the machine's limits."""
