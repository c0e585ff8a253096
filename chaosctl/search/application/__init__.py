"""`explore` for an application: one fault at each message of a request. Start with `explore.py`."""
