"""What can be wrong in the store of shop_of_all_types.py after a purchase."""
# ruff: noqa: S608 - the SQL has only constants and IDs.

from contextlib import suppress
from typing import NamedTuple

from tests.applications.execution.shop_of_all_types import DAY_S, columns, document


class Damage(NamedTuple):
    """Commands that harm one table or key. `varying` names the cell if chaosctl cannot compare it fully."""

    place: str
    commands: list
    varying: str = ""


WRONG_DOCUMENTS = [
    document(total=8),
    document(total="7"),
    document(total=None),
    document(gift=True),
    document(refund=7),
    document(items=[{"sku": "pen", "count": 1}]),
    document(items=[{"sku": "pen", "count": 4}, {"sku": "ink", "count": 1}]),
    document(seats={"12": "ben", "14": "ann"}),
    document(seats={"12": "ann", "15": "ben"}),
    document(path=["b", "a"]),
    document(path=["a", "b", "b"]),
]
NUMBERS = ["@ + 1", "@ - 1", "-@", "0", "@ / 2"]
DAYS = ["@ + INTERVAL '1' DAY", "@ - INTERVAL '1' MONTH", "@ + INTERVAL '1' YEAR", "'1970-01-02'"]
MINUTE = "@ + INTERVAL '1' MINUTE"
TIMES = [MINUTE, "@ + INTERVAL '20' MINUTE", "@ - INTERVAL '1' HOUR"]
UUIDS = ["'11111111-2222-4333-8444-555555555555'"]
EDITS = [("-5", "5"), ("Ann", "ann"), ("05-01", "06-01"), ("EUR to Ann", "Ann to EUR")]
WRONG_VALUES = {
    **dict.fromkeys(["quantity", "big", "like_a_time"], NUMBERS),
    **dict.fromkeys(["price", "weight"], (*NUMBERS, "@ + 0.01")),
    **dict.fromkeys(["starts", "seen", "expires"], DAYS + TIMES),
    **dict.fromkeys(["opens", "length"], TIMES),
    **dict.fromkeys(["tenant", "uid"], UUIDS),
    **dict.fromkeys(["token", "remark"], ("''", "'error'")),
    "coins": ["@ + 0.00000001", "@ - 0.00000025", "@ * 2"],
    "cash": ["@ + '0.01'", "@ * -1", "@ * 100"],
    "is_paid": ["NOT @"],
    "state": ["'open'", "'void'"],
    "note": ["''", "concat(@, @)", "concat(@, ' ')", *(f"replace(@, '{old}', '{new}')" for old, new in EDITS)],
    "due": DAYS,
    "doc": [f"'{each}'" for each in ("{}", "[]", *WRONG_DOCUMENTS)],
    "sizes": ["'[]'", "'[1,2]'", "'[1,3,5]'", "'[6,2,1]'", "'[1,2,6,0]'"],
    "photo": ["''", "'abd'"],
    "product": ["1", "3"],
    "parent": ["(SELECT min(id) FROM orders)"],
    "owner": ["'nobody'", "'OTHER'"],
}
"""In SQL, for each column. @ is the right value, and OTHER the ID of an earlier request."""
OTHER_ORDER = document(path=["b", "a"])
UNCOMPARED = {
    ("doc", f"'{OTHER_ORDER}'"): "doc.path",
    ("sizes", "'[6,2,1]'"): "sizes",
    ("note", "replace(@, '05-01', '06-01')"): "note",
    ("like_a_time", "@ + 1"): "like_a_time",
    ("like_a_time", "@ - 1"): "like_a_time",
}
"""The damages to the order within an array and to a time, each with the name that "Not compared" must list."""


class Tables:
    """Damages a SQL database, and puts it back as it was."""

    def __init__(self, db, kind, owner):
        self._db, self._kind, self._owner = db, kind, owner
        wide = ["owner", *columns(kind)]
        self._columns = dict.fromkeys(["accounts", "orders", "totals", "journal"], wide)
        self._columns |= {"holds": ["owner", "quantity"], "items": ["parent", "product", "quantity"]}
        self.run(["SET foreign_key_checks = 0"] * (kind == "mariadb"))
        self.run([f"CREATE TEMPORARY TABLE right_{name} AS SELECT * FROM {name}" for name in self._columns])
        self._orders = dict(self.run(["SELECT owner, id FROM orders ORDER BY id"]))
        self._other = next(iter(self._orders))

    def run(self, commands):
        with self._db.cursor() as cursor:
            for command in commands:
                cursor.execute(command)
            rows = cursor.fetchall() if cursor.description else []
        self._db.commit()
        return rows

    def content(self, table):
        return repr(sorted(map(repr, self.run([f"SELECT * FROM {table}"]))))

    def repair(self, table):
        for name in [table, "items"] if table == "orders" else [table]:
            self.run([f"DELETE FROM {name}", f"INSERT INTO {name} SELECT * FROM right_{name}"])

    def damages(self):
        for table, names in self._columns.items():
            for owner in ("shop", "spare") if table == "totals" else (self._owner, self._other):
                order = self._orders.get(owner)
                row = f"parent = {order} AND product = 2" if table == "items" else f"owner = '{owner}'"
                children = [f"DELETE FROM items WHERE parent = {order}"] * (table == "orders")
                yield Damage(table, [*children, f"DELETE FROM {table} WHERE {row}"])
                listed = ", ".join(names)
                yield Damage(table, [f"INSERT INTO {table} ({listed}) SELECT {listed} FROM {table} WHERE {row}"])
                for name in names:
                    yield from self._wrong_cells(table, name, row, is_written=owner == self._owner)
        yield Damage("items", [f"UPDATE items SET quantity = 5 - quantity WHERE parent = {self._orders[self._owner]}"])

    def _wrong_cells(self, table, name, row, *, is_written):
        for wrong in ["NULL", *WRONG_VALUES[name]]:
            is_random = name in ("token", "uid") and wrong not in ("NULL", "''")
            varies = (is_written and is_random) or (
                name in ("seen", "expires") and wrong in TIMES[: 1 if is_written else 2]
            )
            part = UNCOMPARED.get((name, wrong), name * varies)
            value = wrong.replace("@", name).replace("OTHER", self._other)
            if (self._kind, name) == ("postgresql", "sizes"):
                value = value.replace("[", "{").replace("]", "}")
            update = f"UPDATE {table} SET {name} = {value} WHERE {row}"
            yield Damage(table, [update], part and f"{table}.{part}")


def _reordered(key, edit):
    """Return the name of the array whose order is all that these commands change, or ""."""
    if [command[0] for command in edit] == ["LSET", "LSET"]:
        return key
    return f"{key}.value.path" * (OTHER_ORDER in edit[0])


class Keys:
    """Does the same to Redis."""

    def __init__(self, db, _kind, owner):
        self._db, self._owner = db, owner
        self._other = db.lindex("recent", 0).split()[0].decode()
        keys = sorted(key.decode() for key in db.scan_iter())
        self._right = {key: self._dump(key) for key in keys if key.partition(":")[2] in ("", owner, self._other)}

    def run(self, commands):
        for command in commands:
            self._db.execute_command(*command)

    def content(self, key):
        expiry, dump = self._dump(key)  # Equal sets may have different dumps.
        return expiry, frozenset(self._db.smembers(key)) if self._db.type(key) == b"set" else dump

    def _dump(self, key):
        return max(0, self._db.pexpiretime(key)), self._db.dump(key)

    def repair(self, key):
        self._db.delete(key)
        if key in self._right:
            self._db.restore(key, *self._right[key], absttl=True)

    def damages(self):
        yield from (Damage(f"hold:{each}", [("SET", f"hold:{each}", 1)]) for each in (self._owner, self._other))
        for key in self._right:
            yield Damage(f"{key}:2", [("COPY", key, f"{key}:2")])
            of_type = getattr(self, f"_wrong_{self._db.type(key).decode()}")(key)
            for edit in [[("DEL",)], [("PERSIST",)], [("EXPIRE", 60)], [("EXPIRE", 2 * DAY_S)], *of_type]:
                name, _, owner = key.partition(":")
                is_written = edit[0][0] in {"token": ["APPEND"], "seen": ["INCRBY"]}.get(name, ())
                varies = is_written and (owner == self._owner or name == "seen")
                commands = [(verb, key, *rest) for verb, *rest in edit]
                pattern = f"{name}:{{id}}" if owner else name
                yield Damage(key, commands, _reordered(pattern, edit) or f"{pattern}.value" * varies)

    def _wrong_string(self, key):
        right = self._db.get(key)
        values = ["", right.replace(b"-", b""), right.replace(b"\xfe", b"\xfd")]
        with suppress(ValueError):
            values += [-float(right), 0, float(right) + 3600]
        values += WRONG_DOCUMENTS * right.startswith(b"{")
        yield from ([("SET", value, "KEEPTTL")] for value in values)
        yield [("APPEND", "1")]
        yield from ([("INCRBY", step)] for step in (1, -1) if right.isdigit())

    def _wrong_hash(self, key):
        (first, first_value), *_, (last, last_value) = self._db.hgetall(key).items()
        yield [("HSET", first, last_value, last, first_value)]
        for field, value in ((first, first_value), (last, last_value)):
            yield from ([("HSET", field, wrong)] for wrong in ("", "void", 0, value + b"0"))
            yield from ([("HDEL", field)], [("HSET", "99", value)], [("HDEL", field), ("HSET", "99", value)])

    def _wrong_list(self, key):
        first, *_, last = self._db.lrange(key, 0, -1)
        yield from ([("LPOP",)], [("RPOP",)], [("RPUSH", last)], [("LSET", 0, last), ("LSET", -1, first)])
        yield from ([("LSET", end, wrong)] for end in (0, -1) for wrong in ("void", first, last))

    def _wrong_set(self, key):
        yield [("SADD", "void")]
        for member in (self._owner, self._other) if key == "buyers" else ("new", "gift"):
            yield from ([("SREM", member)], [("SREM", member), ("SADD", "void")])

    def _wrong_zset(self, key):
        members = (self._owner, self._other) if key == "points" else ("pen", "ink")
        yield from ([("ZADD", 0, "void")], [("ZINCRBY", 1, members[0]), ("ZINCRBY", -1, members[1])])
        for member in members:
            yield from ([("ZREM", member)], [("ZINCRBY", 0.5, member)], [("ZADD", 0, member)])

    def _wrong_stream(self, key):
        entries = [name for name, _fields in self._db.xrange(key)]
        yield from ([("XDEL", entries[0])], [("XDEL", entries[-1])], [("XADD", "*", "state", "paid", "amount", 3)])
        for state, amount in (("void", 3), ("paid", 4), ("paid", -3)):
            yield [("XDEL", entries[-1]), ("XADD", "*", "state", state, "amount", amount)]
