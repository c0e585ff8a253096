"""What `chaosctl validate` shows of a file of trials. They have no times to draw, so it lists them in their order."""

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.applications.experiment.model import TrialExperiment
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import toml_assignments


def trials_text(experiment: TrialExperiment) -> str:
    """Return a caption, and for each trial its kind and its other keys."""
    lines = [f"{experiment.name}: {count_text(len(experiment.trials), 'trial')} without load"]
    for trial in experiment.trials:
        keys = as_written(trial)
        lines += ["", keys.pop("kind"), *(f"  {line}" for line in toml_assignments(keys))]
    return "\n".join(lines)
