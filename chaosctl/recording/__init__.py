"""The recording of a run: what the runner writes, and all that analysis may read.

    runner ──> recorder ──> run folder ──> stored_run ──> Recording ──> checks, metrics, reports
    a history of another tool ───> analysis/importing ──────┘

All that the runner observes becomes rows of the run's logs, and a `Recording` holds these rows.

- `records` defines the rows, and `event_types/` the fields of each event.
- `calls` reads the clients' operations, and `events` what happened in the nodes.
- `files/` has the run folder: its layout (`folder`), its writer (`recorder`), its reader (`stored_run`), and the
  schemas of results, such as verdict.json (`verdict_document`).
"""
