"""Where the core finds those parts of `services/` and `applications/` that no experiment file names.

The core never imports its two extensions. What a file names, it finds in `SUBJECTS`, `WORKLOADS` and `CHECKS`, and
everything else here. Each value is a reference for `registry.load`, so only a run that needs an extension loads it.
"""

BACKENDS = {
    "server": "chaosctl.services.backends.launch:BackendServer",
    "clients": "chaosctl.services.backends.servers:ServerBackends",
}
"""The two ends of a real database or broker below a pattern: what the runner starts, and what a node connects with."""

RESULT_KINDS = {"explore.json": "chaosctl.applications.reports.result:ExplorationResult"}
"""The `SearchResult` that reports show in place of a run, by the file that the search has left in the run's folder."""

FOREIGN_FILES = dict.fromkeys((".yaml", ".yml"), "chaosctl.services.compose.compose_file:as_experiment")
"""Returns the TOML for which a file of another tool stands, such as a Compose file. The key is the file's suffix."""

FIRST_TRIAL_FLOW = "chaosctl.applications.reports.first_trial:first_trial_flow"
"""Returns the `RequestFlow` to draw for a recording that has trials. Only their oracle knows which went wrong."""
