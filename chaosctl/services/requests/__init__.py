"""Watches an application from the outside: its messages, and the effects of its requests."""
