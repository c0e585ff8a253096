"""Starts services for one run, tries them, and applies its faults step by step. Start reading at `subject.py`."""
