"""Experiment files: their model, and how they are loaded, validated and written.

Start with `model.py` for the tables and `load.py` for the steps from text to `Experiment`. `toml/` reads and writes the
text, and `validation/` compares the names in a file with its subject. This package imports no patterns, faults or
checks. Callers pass their names in as a `Catalogue`.
"""
