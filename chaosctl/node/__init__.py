"""The framework that built-in patterns run on, in both runtimes.

A pattern is written against `role`, `messages` and `pattern`. These do not import trio, so validation starts quickly.
The other modules implement a role's calls: start reading at `node`, and see `host` for what a runtime must provide.

An *incarnation* is the life of a node from one start until the next crash. Only the disk survives it.
"""
