"""The operations that all SQL servers share, on top of the DB-API (PEP 249).

List-append is the default workload: a list reveals the order of its writes, so the most anomalies can be detected (K.
Kingsbury, P. Alvaro, "Elle", VLDB 2020).

A transaction is a list of micro-operations `[f, key, value]`, where the function `f` is "r", "w" or "append":

    request: [["append", 7, 2], ["r", 7, None]]
    answer:  [["append", 7, 2], ["r", 7, [1, 2]]]
"""

from collections.abc import Callable
from typing import Any, ClassVar, TypeVar

from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Refused, System

T = TypeVar("T")

TABLES = (
    "CREATE TABLE objects (name int PRIMARY KEY, content text NOT NULL)",
    "CREATE TABLE elements (element int PRIMARY KEY)",
)


class SqlSystem(System):
    """A server with transactions. The table `objects` holds lists or registers, and `elements` holds a set."""

    workloads: ClassVar[tuple[str, ...]] = ("txn-list-append", "txn-rw-register", "g-set")
    upserts: ClassVar[dict[str, str]]
    """The dialect's statements to extend an object (`append`) and to overwrite it (`w`). Both take key and text."""

    def txn(self, client: Any, parts: list[list[Any]]) -> list[list[Any]]:
        """Run micro-operations `[f, key, value]` in one transaction, and return them with the reads filled in."""
        return self._transact(client, lambda cursor: [self._micro_operation(cursor, *part) for part in parts])

    def add(self, client: Any, element: int) -> None:
        """Add an element to the set."""
        self._transact(client, lambda cursor: cursor.execute("INSERT INTO elements VALUES (%s)", (element,)))

    def read(self, client: Any) -> list[int]:
        """Return all elements of the set."""
        return self._transact(client, _elements)

    def _micro_operation(self, cursor: Any, f: str, key: int, value: Any) -> list[Any]:
        """Run one read or write. A list is stored as `,1,2` and a register as `2`."""
        if f != "r":
            content = f",{value}" if f == "append" else f"{value}"
            cursor.execute(self.upserts[f], (key, content))
            return [f, key, value]
        cursor.execute("SELECT content FROM objects WHERE name = %s", (key,))
        row = cursor.fetchone()
        return [f, key, _parse_content(row[0]) if row else None]

    def _transact(self, client: Any, work: Callable[[Any], T]) -> T:
        """Call `work` with a cursor and commit. Raises Refused if the transaction certainly did not commit."""
        is_committing = False
        try:
            with client.cursor() as cursor:
                answer = work(cursor)
            is_committing = True
            client.commit()
        except client.Error as error:
            try:
                client.rollback()
            except client.Error:  # The connection is broken.
                if is_committing:
                    raise  # The commit is indeterminate.
                raise Refused(str(error), is_broken=True) from error
            raise Refused(str(error), ErrorCode.TXN_CONFLICT) from error
        return answer


def _parse_content(content: str) -> list[int] | int | None:
    if "," in content:
        return [int(item) for item in content.split(",")[1:]]
    return int(content) if content else None


def _elements(cursor: Any) -> list[int]:
    cursor.execute("SELECT element FROM elements")
    return [element for (element,) in cursor.fetchall()]
