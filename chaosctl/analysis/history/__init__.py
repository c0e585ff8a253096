"""The recording of a run: how it is written, read back and interpreted.

    runner ──> recorder ──> run folder ──> stored_run ──> Recording ──> checks, metrics, reports
    a history of another tool ───────────> importing ───────┘

All that the runner observes becomes rows of the run's logs, and a `Recording` holds these rows.

- `records` defines the rows, and `event_types/` the fields of each event.
- `files/` has the run folder: its layout (`folder`), its writer (`recorder`), its reader (`stored_run`), and the
  schemas of results.
- The other modules derive facts that checks, metrics and reports share, such as which node led (`leadership`) or was
  down (`downtimes`). Start with `calls` for the clients' operations, and `events` for what happened in the nodes.
"""
