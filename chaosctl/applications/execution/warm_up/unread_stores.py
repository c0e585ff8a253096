"""Finds the stores that requests use, and whose changes no trial can see.

A lost write in such a store would go unnoticed, so the verdict has to know of it. There are four kinds:

- A service that gets commits, that we cannot read, and that passes nothing on. MongoDB is such a service. PgBouncer
  is not, because it passes its data on to a server that we read.
- A server or a stub whose traffic is encrypted, or has a protocol that we do not know.
- A table with rows that our login may not see.
- A SQLite file that is written during the request.

A store does not count if a query of `[expect.effects]` reads from it, because trials then see that effect.

A *commit* is any message that asks for a lasting change, and a *stub* stands in for an outside service. A *step* is a
request of the user's scenario, and its *reference runs* have sent it without a fault.
"""

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import PurePath

import trio

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.records.warm_up import KnownRequest, WarmUp
from chaosctl.applications.reference.table_names import bare_name
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.servers.queries import SqliteQuery, query_of
from chaosctl.services.servers.system import load_system
from chaosctl.services.traffic.labels import UNREAD_REQUEST

Files = dict[str, list[str]]
"""The paths of SQLite files, by the service that writes them."""


class UnreadStores:
    """Finds the unread stores of each request during a warm-up.

    Create it before the first reference run, and call `record` when the rest of the warm-up is known.
    """

    def __init__(self, harness: Harness, warm_up: WarmUp) -> None:
        self._harness = harness
        self._client = harness.client
        self._services = harness.client.system.services
        self._queries = harness.application.queries
        self._warm_up = warm_up
        self._since_s = time.time()
        self._since_ns = harness.client.clock.now_ns()

    async def record(self, runs: Mapping[ScenarioStep, Sequence[ObservedRun]]) -> None:
        """Fill in `unread_stores` of each request in the warm-up, given the reference runs of each step."""
        warm_up = self._warm_up
        programs = [name for name, each in warm_up.services.items() if each.role in ("api", "worker")]
        # An empty list asks for all files of that program.
        files = await self._written_files(self._since_s, {name: [] for name in programs})
        files_by_step = await self._files_by_step(files)
        for step in self._harness.steps():
            request = warm_up.request(step.name)
            request.unread_stores = {
                **dict(self._unread_services([each.messages for each in runs[step]])),
                **dict.fromkeys(self._hidden_tables(request), "has rows that chaosctl's login may not see"),
                **dict.fromkeys(sorted(files_by_step[step]), "is a SQLite file"),
            }
        used = {name for request in warm_up.requests for name in request.unread_stores}
        if unused := sorted((_names(files) | self._harness.watcher.hidden) - used):
            warm_up.notes.append(
                f"Stores that cannot be read, and that no request was seen to write: {', '.join(unused)}."
            )
        # Unlike a note, a gap prevents a pass.
        warm_up.gaps += self._client.traffic.tls_problems(self._since_ns)
        # Some of these stores are seen after all, through an effect. Finding out which takes queries.
        if used:
            await self._drop_sources_of_effects(files)

    # Services and tables.

    def _unread_services(self, reference_runs: list[list[LabelledMessage]]) -> Iterator[tuple[str, str]]:
        """Yield the name of each unread service to which these runs commit, with the reason why it is unread."""
        # Background messages normally do not count. But all traffic that we cannot read has the same label, so a write
        # may look like a heartbeat. A background commit therefore counts if every reference run has it.
        commits = set.intersection(*map(self._commits, reference_runs))
        for messages in reference_runs:
            commits |= self._commits(self._client.without_background(messages))
        for call in sorted(commits):
            if why := self._why_unread(call, commits):
                yield call.dest, why

    def _commits(self, messages: list[LabelledMessage]) -> set[MessageKind]:
        """Return the commits that programs have sent to another service."""
        kinds = {self._client.kind_of(each) for each in messages if each.commits and not each.is_answer}
        role_of = self._warm_up.role_of
        return {kind for kind in kinds if role_of(kind.source) in ("api", "worker") and kind.source != kind.dest}

    def _why_unread(self, call: MessageKind, commits: set[MessageKind]) -> str:
        """Return a clause that says why the receiver of a call is an unread store, or "" if it is not."""
        settings = self._services[call.dest]
        if settings.stub or self._warm_up.services[call.dest].is_readable:
            # We see what this service keeps, so only traffic that we cannot decode is a problem.
            return self._why_link_is_unread(call.dest) if call.label == UNREAD_REQUEST else ""
        if settings.kind:  # A server that chaosctl knows. If it is a broker, it only passes messages on.
            return "" if load_system(settings.kind).is_broker else "is a server that chaosctl cannot read"
        commits_elsewhere = any(each.source == call.dest for each in commits)
        callees = [dest for source, dest in self._warm_up.links if source == call.dest]
        if commits_elsewhere or any(self._warm_up.services[name].is_readable for name in callees):
            return ""  # It passes its data on.
        return "may keep data, and has neither a `kind` nor `stub = true`"

    def _why_link_is_unread(self, service: str) -> str:
        reasons = self._client.traffic.why_unread
        reason = next(reasons[node] for node in self._client.system.replicas()[service] if node in reasons)
        advice = ": turn that off for this test" if reason in ("TLS", "compression") else ""
        return f"gets traffic that chaosctl cannot read ({reason}{advice})"

    def _hidden_tables(self, request: KnownRequest) -> list[str]:
        """Return the tables that the request may write, and that have rows which our login may not see."""
        calls_function = any(name.endswith("()") for name in request.writes)  # It may write to any table.
        hidden = sorted(self._harness.watcher.hidden)
        return [name for name in hidden if calls_function or bare_name(name) in request.writes]

    # SQLite.

    async def _written_files(self, since_s: float, among: Files) -> Files:
        """Return the SQLite files in `among` that were written since `since_s`.

        If `among` has an empty list for a service, all files of that service are considered.
        """
        files: Files = {}

        async def ask(service: str) -> None:
            result = await self._queries.run(SqliteQuery(since_s, among[service]), service)
            if result.error:
                self._warm_up.notes.append(f"Whether {service} writes to a SQLite file: {result.error}")
            elif result.rows:
                files[service] = result.rows

        async with trio.open_nursery() as nursery:
            for service in among:
                nursery.start_soon(ask, service)
        return files

    async def _files_by_step(self, files: Files) -> defaultdict[ScenarioStep, set[str]]:
        """Return the names of the `files` that each step writes, which takes one more run of the scenarios.

        If that run does not reach a step, we assume that the step writes all the files.
        """
        names: defaultdict[ScenarioStep, set[str]] = defaultdict(lambda: _names(files))
        if not files:
            return names
        for scenario in self._harness.scenarios:
            with closing(self._harness.start(scenario)) as playback, suppress(Diverged):
                for step in scenario.steps:
                    if request := await playback.take(step):
                        since_s = time.time()
                        run = await self._harness.send_and_observe(SerialOrder([step]), [request])
                        worker_time_ns = self._harness.work_pause_ns if step.commits else 0
                        await self._client.clock.sleep(worker_time_ns)
                        names[step] = _names(await self._written_files(since_s, files))
                        request.respond(run.replies[0].response)
        return names

    # Effects.

    async def _drop_sources_of_effects(self, files: Files) -> None:
        for name in await self._sources_of_effects(files):
            for request in self._warm_up.requests:
                request.unread_stores.pop(name, None)

    async def _sources_of_effects(self, files: Files) -> set[str]:
        """Return the stores from which the declared effects are read.

        We run each effect's query, and watch which services the queried service calls. If it calls nobody, the store is
        that service itself, with its SQLite files.
        """
        client = self._client
        sources = {name for effect in self._warm_up.effects.values() for name in effect.tables}
        for effect in self._harness.application.experiment.expect.effects.values():
            service = self._queries.service_of(effect)
            called = set(self._services)
            # Run the query twice and keep only the common callees, because a heartbeat may coincide with one run.
            for _ in range(2):
                since_ns = client.clock.now_ns()
                await self._queries.run(query_of(effect), service)
                calls = [client.kind_of(each) for each in client.messages_since(since_ns) if not each.is_answer]
                called &= {call.dest for call in calls if call.source == service}
            if called:
                sources |= called
            else:
                sources.add(service)
                sources |= _names({service: files.get(service, [])})
        return sources


def _names(files: Files) -> set[str]:
    return {PurePath(path).name for paths in files.values() for path in paths}
