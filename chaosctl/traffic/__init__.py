"""Labels for the messages between an application and its servers. Start with `decoder.py`."""
