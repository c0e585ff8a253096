"""Tells what happened in a run, in order of time.

`facts` lists what happened, with one line for each fact. For a service, `by_fault` groups the facts by the fault that
they follow.
"""
