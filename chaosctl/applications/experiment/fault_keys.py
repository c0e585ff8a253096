"""Converts between a trial and the keys with which `[[faults]]` describes it."""

from chaosctl.applications.experiment.trials import ANOTHER_USER, ITSELF, TRIALS, FailoverTrial, TrialTable
from chaosctl.experiment.model import TAKEOVER, FaultTable
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import TomlTable


def from_fault(fault: FaultTable) -> TrialTable:
    keys = as_written(fault)
    if race := keys.pop("race", None):
        keys["against"] = {"twice": ITSELF, "two-users": ANOTHER_USER}.get(race) or keys.pop("with")
    if keys.get("until") == TAKEOVER:
        del keys["until"]
        keys |= {"kind": "failover", "by": fault.kind.replace("reset", "isolation")}
    elif race or "until" in keys:
        keys["kind"] = "race" if race else "hold"
    elif "duration" in keys:
        keys["kind"] = "link-reset"
    return TRIALS[keys["kind"]].model_validate(keys)


def as_fault_keys(trial: TrialTable) -> TomlTable:
    keys = as_written(trial) | {"kind": trial.injected().kind}
    if against := keys.pop("against", None):
        keys |= {"race": trial.race} | ({"with": against} if trial.race == "together" else {})
    if isinstance(trial, FailoverTrial):
        del keys["by"]
        keys["until"] = TAKEOVER
    return keys
