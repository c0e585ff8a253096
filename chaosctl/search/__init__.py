"""Commands that run an experiment many times: sweep, explore, compare, shrink, replay and baselines.

A search with several parts is a package. Start reading at its `__init__.py`.

Each run is a small job, such as a `SeedJob`, that a `Pool` sends to a worker process. This package prints nothing. It
returns documents, which `chaosctl.reports` renders.
"""
