"""Makes reference runs in which another replica leads than in the warm-up.

A row may name the replica that wrote it. If the same replica has led in all reference runs, every such row looks wrong
after a failover. One run with a new leader shows which values depend on the leader.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.follow_up.recovery import RecoveryCheck
from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.records.trials import ReferenceRun
from chaosctl.applications.reference.comparison import by_kind
from chaosctl.recording.event_types.runner import ProgramsRestarted


@dataclass
class NewLeaders:
    """Makes at most one such run for each program and step."""

    harness: Harness
    replicas: Replicas
    health: RecoveryCheck
    _tried: set[tuple[str, ScenarioStep]] = field(default_factory=set)
    """Each program and step for which we have already tried a reference run with a new leader."""

    def lacks_run(self, step: ScenarioStep) -> bool:
        """Return whether a single one of several replicas has done a step's work in all reference runs."""
        programs = self.replicas.first_active.keys() & {each.source for each in step.background_work}
        return any((program, step) not in self._tried for program in programs)

    async def add_runs(self, steps: Sequence[ScenarioStep]) -> None:
        """Observe a failover of each program. If these steps give it no work, another step shows what it writes."""
        for program in self.replicas.first_active:
            jobs = [step for step in self.harness.steps() if program in {each.source for each in step.background_work}]
            own_jobs = [step for step in jobs if step in steps]
            for step in own_jobs or jobs[:1]:
                if (program, step) not in self._tried:
                    self._tried.add((program, step))
                    self.health.note_restart()  # The failover restarts the replicas that met the fault.
                    with suppress(Diverged):
                        await self._observe_failover(program, step)

    async def _observe_failover(self, program: str, step: ScenarioStep) -> None:
        """Make a reference run in which another replica does the work than in the warm-up.

        All replicas are killed while they are idle. The leader of the warm-up stays down until the work is done.
        """
        harness, client = self.harness, self.harness.client
        first = self.replicas.first_active[program]
        nodes = client.system.replicas()[program]
        others = [node for node in nodes if node != first]
        async with harness.iterations_at([step], None) as iterations:
            await client.wait_for_quiet(harness.work_pause_ns)
            await harness.watcher.begin({iterations.requests[0].key})
            client.journal.event(ProgramsRestarted, nodes=nodes)
            for node in nodes:
                client.members.kill(node)
            await client.restart(others)
            since_ns = client.clock.now_ns()
            reply = await client.send(iterations.requests[0], nodes.index(others[0]))
            await client.wait_for_messages(since_ns, step.work, harness.application.timeout_ns)
            await client.wait_for_quiet(step.quiet_ns)
            observation = ObservedRun([reply], await harness.watcher.read(), [], client.activity_since(since_ns))
            await client.restart([first])
        reference_run = harness.redacted(SerialOrder([step]), observation)
        if client.missing_since(since_ns, step.work):  # No replica has taken over, so the job may be stuck.
            await self.health.renew_programs()
        elif reply.status == step.status and self._is_done_once(step, reference_run, observation):
            self.replicas.learn_election(program, reference_run)
            harness.record_reference(reference_run)

    def _is_done_once(self, step: ScenarioStep, reference_run: ReferenceRun, observation: ObservedRun) -> bool:
        """Return whether a new leader has done the work once. If it skips or repeats work, it is no reference."""
        reference = self.harness.reference
        scope = reference.scope([step.name])
        first_run = reference.runs_of([step.name])[0]
        usual = by_kind(scope.own(first_run.changes))
        found = by_kind(scope.own(reference_run.changes))
        if scope.of_others(reference_run.changes) or any(len(found[kind]) != len(rows) for kind, rows in usual.items()):
            return False
        writes = [each for each in reference.warm_up.request(step.name).messages if each.writes]
        expected = Counter(MessageKind(each.source, each.dest, each.label) for each in writes)
        sent = Counter(map(self.harness.client.kind_of, observation.messages))
        return all(sent[kind] == count for kind, count in expected.items())
