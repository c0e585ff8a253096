"""The mechanisms behind faults on real programs. TCP proxy and process trees work on macOS too, the rest does not."""
