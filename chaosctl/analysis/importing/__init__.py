"""Reads the histories of other tools, such as Jepsen, into recordings."""
