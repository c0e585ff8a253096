"""The framework that patterns run on, both in a simulation and as real processes.

The author of a pattern needs only `role`, `messages` and `pattern`. These three do not import trio, so chaosctl can
validate an experiment file without that slow import.

The other modules run the roles. Start reading at `node`. A message passes them in this order:

    host --> node --> dispatch --> workers --> a role's handler --> calls --> wire, store, database, reporter, points
"""
