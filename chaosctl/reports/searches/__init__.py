"""The results of searches and of comparisons with a baseline, as text."""
