"""Labels for the messages between an application and its servers, such as `COMMIT (INSERT payments)`.

Faults can aim at a label, and reports show labels. Start with `decoder.py`; each protocol has a module of its own.
"""
