"""The planted bugs. Each is a store that overrides what it gets wrong, and says what must notice that.

An order also has a `quantity`, which no experiment file extracts, so a bug can damage a field beside the value.
"""

from itertools import count

from tests.services.generated.shop.store import Store


class Bug(Store):
    violates = ""
    """The check that must fail."""

    threshold = ""
    """For a bug that damages no data: a threshold that the correct service meets, and this one must miss."""

    needs_restart = True
    """Without this, the bug shows in a run that has no faults."""

    needs_step = False
    """Whether it shows only with the requests that a step sends around its fault, although it needs no fault."""

    habits = ""
    """Those that the service must have, as words: without them the bug would be harmless, or another one."""


class ForgetsDeletes(Bug):
    violates = "no-resurrection"
    habits = "ids=serial deletes=204"

    def recover(self):
        self.execute("update orders set gone_s = null")


class ForgetsUpdates(Bug):
    violates = "durability"

    def recover(self):
        self.execute("update orders set note = first_note")


class ForgetsCreateKeys(Bug):
    violates = "at-most-once"
    habits = "repeats=replayed keyed_updates=no ids=serial"

    def recover(self):
        self.execute("delete from idempotency_keys")


class ForgetsUpdateKeys(Bug):
    """A repeat of an old update overwrites a newer one."""

    violates = "linearizable"
    habits = "repeats=replayed keyed_updates=yes"

    def recover(self):
        self.execute("delete from idempotency_keys where method != 'POST'")


class LosesOneRecord(Bug):
    """The proxy makes this hard to see: a delete that finds nothing is then no proof of a loss."""

    violates = "durability"
    habits = "proxy=repeats"

    def recover(self):
        self.execute("delete from orders where position = ?", self.recent_position())


class RestartsIds(Bug):
    violates = "unique-ids"
    habits = "ids=serial replicas=1"

    numbers = count(1)

    def new_id(self):
        return str(next(self.numbers))


class ListSkipsOneRecord(Bug):
    violates = "list-matches-reads"
    habits = "order=oldest-first"

    def recover(self):
        self.execute("update orders set is_listed = 0 where position = ?", self.recent_position())


class DropsAcceptedDeletes(Bug):
    """The worker that carries out deletes does not start again."""

    violates = "no-resurrection"
    habits = "deletes=later"

    def delete(self, order, delay_s):
        if not self.is_restarted:
            super().delete(order, delay_s)


class CannotReadOldRecords(Bug):
    violates = "progress"
    habits = "replicas=1"

    last_old_position = 0

    def recover(self):
        self.last_old_position = self.last_position()

    def read(self, order_id, owner):
        order = super().read(order_id, owner)
        if order and order.position <= self.last_old_position:
            raise ValueError("cannot decode the order")
        return order


class UpdateRevives(Bug):
    """An update does not look whether its order is deleted. IDs that are used again must not excuse that."""

    violates = "no-resurrection"
    needs_restart = False
    habits = "ids=reused deletes=204"

    def find_for_update(self, order_id, owner):
        return self.find(order_id, owner)

    def update(self, order, note):
        super().update(order, note)
        self.execute("update orders set gone_s = null where position = ?", order.position)


class CachesPerReplica(Bug):
    """A replica does not learn of the other's updates."""

    violates = "linearizable"
    needs_restart = False
    habits = "replicas=2"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.notes = {}

    def read(self, order_id, owner):
        order = super().read(order_id, owner)
        return order and order._replace(note=self.notes.setdefault(order.position, order.note))

    def update(self, order, note):
        super().update(order, note)
        self.notes.pop(order.position, None)


class StoresKeyLate(Bug):
    """Two creates with one key both store an order, and both respond with the first. Only the list shows the second."""

    violates = "at-most-once"
    needs_restart = False
    habits = "repeats=replayed keyed_updates=no ids=uuid rate_limit=none"

    def remember_key(self, key, method, order):
        self.let_others_in()
        return self.order_with_key(key) or super().remember_key(key, method, order)


class KeepsFewKeys(Bug):
    """Clients repeat an old create only after a fault, so this first shows in a step that it does not need."""

    violates = "at-most-once"
    needs_restart = False
    needs_step = True
    habits = "repeats=replayed keyed_updates=no ids=serial"

    kept_count = 6

    def remember_key(self, key, method, order):
        self.execute("delete from idempotency_keys where position <= ?", order.position - self.kept_count)
        return super().remember_key(key, method, order)


class UpdateRacesDelete(UpdateRevives):
    """An update looks whether its order is deleted, but a delete fits between that and its write."""

    habits = "ids=serial deletes=204 keyed_updates=no rate_limit=none"

    def find_for_update(self, order_id, owner):
        order = Store.find_for_update(self, order_id, owner)
        self.let_others_in()
        return order


class CachesDeletedOrders(Bug):
    violates = "no-resurrection"
    needs_restart = False
    habits = "replicas=1 ids=serial deletes=204"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.cache = {}

    def read(self, order_id, owner):
        if order := self.cache.get(order_id) or super().read(order_id, owner):
            self.cache[order_id] = order
        return order

    def update(self, order, note):
        super().update(order, note)
        self.cache.pop(order.id, None)


class ListIgnoresUpdates(Bug):
    """A list may lag, so no part of a run proves this bug."""

    violates = "list-matches-reads"
    needs_restart = False

    def listed(self, owner):
        return [order._replace(note=order.first_note) for order in super().listed(owner)]


class UpdateResetsField(Bug):
    """A PATCH must keep what it omits."""

    violates = "fields-kept"
    needs_restart = False
    habits = "update_method=patch"

    def update(self, order, note):
        super().update(order, note)
        self.execute("update orders set quantity = 0 where position = ?", order.position)


class RestartZeroesField(Bug):
    """A migration damages a column that no read extracts."""

    violates = "fields-kept"

    def recover(self):
        self.execute("update orders set quantity = 0")


class FailsSomeReads(Bug):
    """The other replica would have served the read, but a user gets the error."""

    threshold = "availability >= 100%"
    needs_restart = False
    habits = "replicas=2 rate_limit=none"

    reads = count(1)

    def read(self, order_id, owner):
        if next(self.reads) in range(20, 1000, 5):  # The preflight has fewer reads.
            raise ValueError("cannot decode the order")
        return super().read(order_id, owner)


BUGS = {
    "forgets-deletes": ForgetsDeletes,
    "forgets-updates": ForgetsUpdates,
    "forgets-create-keys": ForgetsCreateKeys,
    "forgets-update-keys": ForgetsUpdateKeys,
    "loses-one-record": LosesOneRecord,
    "restarts-ids": RestartsIds,
    "list-skips-one-record": ListSkipsOneRecord,
    "drops-accepted-deletes": DropsAcceptedDeletes,
    "cannot-read-old-records": CannotReadOldRecords,
    "update-revives": UpdateRevives,
    "caches-per-replica": CachesPerReplica,
    "fails-some-reads": FailsSomeReads,
    "stores-key-late": StoresKeyLate,
    "keeps-few-keys": KeepsFewKeys,
    "update-races-delete": UpdateRacesDelete,
    "caches-deleted-orders": CachesDeletedOrders,
    "list-ignores-updates": ListIgnoresUpdates,
    "update-resets-field": UpdateResetsField,
    "restart-zeroes-field": RestartZeroesField,
}
