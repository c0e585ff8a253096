"""Takes services through one run. These are the subclasses of the core's `Subject` and `Deployment`.

In the order of a run:

    subject.py          what is known before it: the checks, and whether this machine has all that the file needs
    setup.py            mounts the disks, builds the carrier, and writes the instructions of each adapter
    deployment.py       starts the nodes, and adapter_router.py carries what clients say to their adapters
    migrations.py       notices a container that exits when it is done
    preflight.py        tries each operation, so that an error in the file never becomes a verdict
    preflight_only.py   ends there, for `chaosctl preflight`
    steps.py            applies the faults of a file with `wait_for_recovery` one at a time, with a recovery after each
    checkpoints.py      begins a plan without a fault, and judges the recording after each of its steps
    step_fitting.py     fits such a step to the system and the machine
    step_faults.py      begins and ends its faults, while step_load.py steers the clients
    step_failover.py    lets a fault outlast a failover that only the clients can see
    point_step.py       crashes a node at a point of its file handling, while replica_shutdown.py stops the others
    last_restarts.py    stops it after the final reads, in the ways in which a promise lets it lose data

If clients send the user's own requests in place of a standard workload, `own_requests.py` extends the deployment.
"""
