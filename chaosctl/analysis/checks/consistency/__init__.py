"""Checks of what reads return from replicated data, and what the consistency checks share."""
