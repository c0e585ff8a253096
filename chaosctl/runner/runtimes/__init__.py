"""The two runtimes that nodes run in. Both implement `runtime.Runtime`.

- `processes`: each node is an operating system process, forked by the `supervisor`. Time is real.
- `simulation`: each node runs on a stepper, driven by the `event_loop`. The seed determines the whole run.
"""
