"""Searches the requests of an application for bugs that a fault or a race brings out."""
