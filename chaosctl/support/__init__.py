"""What every other package may use: errors, units, text, secrets and the user's code."""
