"""Links: the one place a message is delayed, lost, doubled, held or cut. Imports experiment and node, nothing above.

network.py has the links, what faults do to them, and what is held.
"""
