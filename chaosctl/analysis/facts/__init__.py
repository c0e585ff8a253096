"""Derives from a recording the facts that checks, metrics and reports share, each in one place.

Examples are which node was the leader (`leadership`), when a node was down (`node_lifetimes`), and which writes a read
has missed (`visibility/`).
"""
