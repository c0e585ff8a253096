"""Waits for the second phase of two-phase commits.

A *branch* is the part of a distributed transaction that runs on one server. Once prepared, a branch keeps its locks,
and shows in no table, until a program commits it or rolls it back. It even survives a crash. So a trial is not over
while one of its branches is prepared. The application's recovery gets the same time as any late work. A branch that is
still prepared then is *in doubt*, and we roll it back, so that it blocks no later trial.
"""

from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.records.trials import InDoubt
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.services.requests.application import Application
from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.services.servers.queries import BranchesQuery
from chaosctl.services.traffic.labels import BRANCH_COMMITS, prepares_branch
from chaosctl.support.units import NS_PER_S, to_ns

IN_DOUBT = "in doubt"
"""The entry in `futile_waits` which says that a trial has waited in vain for a branch. Later trials wait less."""

MAX_ROUNDS = 5
"""How often we look for further branches after some have ended.

Once is not enough, because a request that has waited for the locks of one branch may then prepare another branch.
"""

_Branch = tuple[str, str]
"""The name of a server, and the ID of a branch on that server."""


class Branches:
    """The prepared branches of an application. We ask only the servers whose traffic suggests a branch."""

    def __init__(self, application: Application, client: TrialClient, warm_up: WarmUp) -> None:
        self.error = ""
        """Why the last reading failed, if it did."""
        self._application = application
        self._client = client
        self._warm_up = warm_up
        self._last_ids_by_server: dict[str, list[str]] = {}
        self._prepared_before_request: set[_Branch] = set()
        self._slowest_recovery_ns = 0

    async def begin(self) -> None:
        """Overlook the branches that are prepared now: the next request is not to blame for them."""
        self._prepared_before_request = await self._ask(BranchesQuery())

    async def read(self) -> set[_Branch]:
        """Return the branches since `begin` that the application must end by itself."""
        if self._are_ended_by_client():
            return set()
        return await self._ask(BranchesQuery()) - self._prepared_before_request

    async def wait(self, futile_waits: FutileWaits) -> InDoubt | None:
        """Wait until the branches have ended, and return what is in doubt if they do not."""
        for _ in range(MAX_ROUNDS):
            if not (branches := await self.read()):
                break
            if in_doubt := await self._wait_for(branches, is_hasty=IN_DOUBT in futile_waits):
                futile_waits.add(IN_DOUBT)
                return in_doubt
        return None

    async def clean_up(self, in_doubt: InDoubt | None) -> bool:
        """Roll back what no program will end after this trial. Return whether that has worked."""
        if not (in_doubt or self._are_ended_by_client()):
            return True
        for _ in range(MAX_ROUNDS):
            await self._ask(BranchesQuery(roll_back=True))
            await self._client.wait_for_quiet()
            if not await self._ask(BranchesQuery()):
                return True
        return False

    async def _wait_for(self, branches: set[_Branch], *, is_hasty: bool) -> InDoubt | None:
        """Return what is still in doubt after the wait. It `is_hasty` if an earlier trial has waited in vain."""
        clock = self._client.clock
        application = self._application
        patience_ns = to_ns(application.experiment.expect.deadline or 0) or application.timeout_ns
        # Even a hasty wait leaves time for a recovery, because a recovery that forgets some branches may still end
        # others.
        if is_hasty:
            patience_ns = min(patience_ns, max(application.settle_ns, 2 * self._slowest_recovery_ns))

        async def look() -> Unfinished | None:
            branches.intersection_update(await self.read())
            return Unfinished(patience_ns) if branches else None

        since_ns = clock.now_ns()
        await wait_for_work(clock, look)
        if not branches:
            self._slowest_recovery_ns = max(self._slowest_recovery_ns, clock.now_ns() - since_ns)
            await self._client.wait_for_quiet()
        if self.error or not branches:
            return None
        servers = sorted({server for server, _id in branches})
        return InDoubt(servers=servers, waited_s=patience_ns / NS_PER_S, is_proven=not is_hasty)

    async def _ask(self, query: BranchesQuery) -> set[_Branch]:
        """Send the query, and return all prepared branches. If a server fails, its last known branches count."""
        self.error = ""
        for server in self._servers():
            result = await self._application.queries.run(query, server)
            if result.error:
                self.error = f"the prepared transactions of {server} cannot be read: {result.error}"
            else:
                self._last_ids_by_server[server] = result.rows
        return {(server, each) for server, ids in self._last_ids_by_server.items() for each in ids}

    def _servers(self) -> list[str]:
        """Return the servers that may have a prepared branch."""
        client = self._client
        readable = self._application.queries.services_that_answer("branches")
        usual = [message for request in self._warm_up.requests for message in request.messages]
        used = {each.dest for each in usual if prepares_branch(each.label)}
        used |= {client.service_of(each.dest) for each in client.messages_since(0) if prepares_branch(each.label)}
        # A branch that went to a service which we cannot ask has passed a connection pooler. Any server may be behind
        # the pooler, so we then ask all servers.
        has_pooler = not used.issubset(readable)
        return [name for name in readable if name in used or name in self._last_ids_by_server or has_pooler]

    def _are_ended_by_client(self) -> bool:
        """Return whether the scenario is the coordinator: one of its requests ends what another has prepared."""
        for request in self._warm_up.requests:
            labels = {message.label for message in request.messages}
            if labels.intersection(BRANCH_COMMITS) and not any(map(prepares_branch, labels)):
                return True
        return False
