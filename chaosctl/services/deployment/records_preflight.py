"""The preflight of the workload `records`. `preflight.py` says what a preflight is for."""

from itertools import repeat
from typing import cast

from msgspec.structs import replace

from chaosctl.recording.records import Operation
from chaosctl.runner.workloads.records import Records
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.services.deployment.preflight import WorkloadPreflight, error_text
from chaosctl.support.errors import RunError
from chaosctl.support.text import as_sentence


class RecordsPreflight(WorkloadPreflight):
    """Tries each operation that the file has.

    create, read               the response must have an ID, at which a read finds the value
    list                       it must have that value, and with `next` those of many more records
    update, read               the read must find the new value
    create, delete, read       the file must understand how the service says "no such record"
    """

    @property
    def _records(self) -> Records:
        return cast("Records", self._workload)

    async def run(self) -> None:
        name = await self._create_and_read()
        if "list" in self._http_requests:
            listing = self._at_last_node(self._records.list_all())
            await self._send_until_served(repeat(listing))
            if not await self._wait_for(listing, lambda values: name in values):
                await self._send(listing, must_find_value_of="create")
            await self._try_pages(iter(self._records.create, None), listing)
        if "update" in self._http_requests:
            await self._try_update(name)
        if "delete" in self._http_requests:
            await self._try_delete()

    async def _create_and_read(self) -> int:
        """Return the name of a new record, which the node that answered last has shown."""
        row = await self._send_until_served(iter(self._records.create, None))
        assert row is not None, "the creates never run out"
        if row.type != "ok":
            raise self._rejected(row, "No other record has that value, so correct the request.")
        name: int = row.value[0]
        self._written_values[:] = [name]  # Another record's value would show that `extract` has found no ID.
        read = self._follow_up("read", name)
        if not await self._read_back("create", read):
            await self._send_until_served(repeat(read))
            await self._read_back("create", read)
        return name

    async def _try_update(self, name: int) -> None:
        updates = iter(lambda: self._at_last_node(self._records.update(name)), None)
        row = await self._send_until_served(updates)
        assert row is not None, "the updates never run out"
        if row.type != "ok":
            raise self._rejected(row, "The record exists, so correct the request.")
        # With the body of the create, which has worked, an update without an effect is a finding.
        has_proven_body = self._http_requests["update"].body == self._http_requests["create"].body
        if not await self._wait_for_value(*row.value) and not has_proven_body:
            raise RunError(
                f"{self._table_path}.operations.update: it succeeded with the value {row.value[1]}, but no read found "
                "that value. Correct its path or `body`."
            )

    async def _try_delete(self) -> None:
        async def new_delete() -> Invocation:
            return self._at_last_node(self._records.delete(await self._create_and_read()))

        await self._try_deletes(new_delete)

    async def _shows_effect(self, change: Invocation) -> bool:
        """Trust the redirect of a create, because only then do we get its ID. The read of the next one must find it."""
        return change.f == "create" or await super()._shows_effect(change)

    def _at_last_node(self, invocation: Invocation) -> Invocation:
        return replace(invocation, node=self._last_node)

    def _rejected(self, row: Operation, advice: str) -> RunError:
        return RunError(f"{self._table_path}.operations.{row.f}: {as_sentence(error_text(row))} {advice}")
