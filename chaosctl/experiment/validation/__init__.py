"""Finds the errors of an experiment that no single key shows."""
