"""Turns the results of checks and thresholds into the verdict on a run: pass, fail or unknown.

Start reading at `decide`, which uses the other modules:

- `result`: the four results that a check can report.
- `checking`: runs the checks.
- `accepted_losses`: whether the file accepts the lost writes, and which checks then do not apply.
- `liveness`: whether the system had enough time for something that has not happened yet.
- `blame`: after which fault the damage appeared in a service.
- `thresholds`: whether the metrics meet the thresholds in the experiment file.
- `missed_thresholds`: which operations have missed a threshold.
- `inconclusive`, `fault_effects`, `steady_state` and `overload`: whether the run tested anything.
- `inconclusive_reason`: the type for each reason why the run may have tested nothing.
- `losses`: when writes were lost and reads were stale, and which faults may have done that.
- `busy_machine`: whether a busy machine disturbed the run.
- `idle_machine_bounds`: how far that can have moved a metric.
- `gravity`: which of the violations is the gravest.
- `explanation`: the sentence that explains the verdict.
- `advice`: what the user can change to turn an unknown result into a verdict.
"""
