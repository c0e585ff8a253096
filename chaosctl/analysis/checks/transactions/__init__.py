"""Checks for work that spans several nodes or services: transactions, messages and their effects."""
