"""The framework that patterns run on, both in a simulation and as real processes.

The author of a pattern needs only `role`, `messages` and `pattern`. Nothing here imports trio: the host provides a
`scheduler`, which in a simulation is the `stepper`.

The other modules run the roles. Start reading at `node`. A message passes them in this order:

    host --> node --> dispatch --> a role's handler --> calls --> wire, store, database, reporter, points
"""
