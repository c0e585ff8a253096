"""Follows the SQL transactions of a connection, so that a COMMIT can be named after the writes that it commits.

    statement                 label                    commits
    BEGIN                     BEGIN                    no
    INSERT INTO orders ...    INSERT orders            no
    COMMIT                    COMMIT (INSERT orders)   yes
    DELETE FROM jobs ...      DELETE jobs              yes, because no transaction is open

The proxy must know a label before it forwards the request, so it cannot wait for the server to say whether
a transaction is open. The tracker predicts that from the statements.
The prediction can be wrong, for example when the server rolls back after a deadlock. So the parsers correct it with the
status in the server's answers.
"""

from collections.abc import Iterable

from chaosctl.services.traffic.labels import LabelList, Meaning
from chaosctl.services.traffic.sql import Statement


class TransactionTracker:
    """Gives each request of one connection its meaning, which depends on the transaction that is open."""

    def __init__(self) -> None:
        self.autocommit = True
        """False if every statement opens a transaction. Only MariaDB has that mode."""
        self._is_open = False
        self._writes = LabelList()
        self._transaction_number = 0

    def execute(self, statements: Iterable[Statement]) -> Meaning:
        """Return the meaning of a request with these statements."""
        if not self._is_open:
            # All requests of a transaction share one number, so a COMMIT can be traced to the request IDs in its
            # writes.
            self._transaction_number += 1
        request_labels = LabelList()
        commits = False
        for statement in statements:
            meaning = self._execute_one(statement)
            request_labels.add(meaning.label)
            commits |= meaning.commits
        return Meaning("; ".join(request_labels.labels), self._transaction_number, commits)

    def set_status(self, *, is_open: bool) -> None:
        """Note whether a transaction is open after all requests so far."""
        self._is_open = is_open
        if not is_open:
            self._writes = LabelList()

    def _execute_one(self, statement: Statement) -> Meaning:
        label = statement.label
        if label in ("COMMIT", "ROLLBACK"):
            writes = self._writes
            self.set_status(is_open=False)
            return Meaning(writes.label_for(label), commits=label == "COMMIT" and bool(writes.labels))

        if label == "BEGIN" or not self.autocommit:
            self._is_open = True
        if statement.may_write and self._is_open:
            self._writes.add(label)
        return Meaning(label, commits=statement.may_write and not self._is_open)
