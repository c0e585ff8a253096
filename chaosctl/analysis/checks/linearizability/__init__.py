"""The check `linearizable`: each operation appears to take effect at one instant between its invocation and its answer.

M. Herlihy and J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (1990). A history is
linearizable if some order of its operations respects real time and explains every answer. This one is not, because
`write 2` had finished before the read began:

    write 1  [--]
    write 2        [--]
    read 1               [--]

Start reading at `linearizable`, the check itself. It uses the other modules in this order:

1. `models` says how each data type behaves without concurrency.
2. `shortcuts` decides most histories of a register without a search, by `zones` or `possible_values`.
3. `plan` prepares any other history, and `search` looks for a valid order.
4. If there is none, `shrink` finds a small counterexample, and `diagnosis` explains it.
5. `trail` rebuilds the valid order up to the violation, for the diagram in reports.
"""
