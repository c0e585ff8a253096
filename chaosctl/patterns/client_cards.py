"""The clients' cards of `chaosctl play` that several patterns share: one for keys, and one for accounts.

In a game, the *clients' card* is a few sentences that compare what clients were told with the data of the nodes:

    Acknowledged: key 0 = 7. It is on n1, n2.
    Acknowledged: key 1 = 8, but no node has it. It is lost.

`played.tables` is the data that the nodes have now, and `played.final_tables` is the data that they will have once all
faults have healed. A card needs both to tell lost data from data that is still on its way. `final_tables` is empty
unless the game would fail its checks, so a game that passes never reports a loss or a stale read. Amounts of
damage come from `played.damage`, so a card agrees with the report.
"""

from collections.abc import Iterator
from typing import Any

from chaosctl.node.challenge import CardLine, Played, TablesByName


def confirmed_writes(played: Played) -> Iterator[CardLine]:
    """Yield a line if the last read was stale, and then a line about the newest confirmed write of each key.

    That line names the nodes that have the written value. If no node has it, another write may have replaced it. So the
    write counts as lost only if every other write of the key has failed or was confirmed before it began, and if no
    node will have the value in the end either.
    """
    yield from _stale_read(played)
    writes = [call for call in played.calls if call.invoked.f in ("write", "cas") and call.outcome != "fail"]
    newest_by_key = {_key_of(call): call for call in played.confirmed("write")}
    for key, newest in newest_by_key.items():
        row = f"key {key}"
        value = str(_value_of(newest))
        told = f"Acknowledged: {row} = {value}"
        holders = _holders(played.tables, row, value)
        if holders:
            yield CardLine(f"{told}. It is on {', '.join(holders)}.")
            continue

        others = [call for call in writes if _key_of(call) == key and call is not newest]
        is_last = all(call.outcome == "ok" and call.ended_ns < newest.invoked.time for call in others)
        if not is_last:
            yield CardLine(f"{told}, while another write was in flight.")
        elif played.final_tables and not _holders(played.final_tables, row, value):
            yield CardLine(f"{told}, but no node has it. It is lost.", is_anomaly=True)
        else:
            yield CardLine(f"{told}.")


def sum_of_accounts(played: Played) -> Iterator[CardLine]:
    """Yield where the money is: in the accounts, on its way between them, lost or created."""
    opening = sum(played.options.opening_balances().values())
    held = _sum_of_balances(played.tables)
    signs = {"created": 1, "lost": -1}
    damage = [
        each for each in played.damage if each.effect in signs and each.unit in ("unit of money", "unit of goods")
    ]
    held_in_the_end = opening + sum(signs[each.effect] * each.amount for each in damage)
    damage_text = ", ".join(each.text for each in damage)
    if damage and held == held_in_the_end:
        yield CardLine(f"The accounts hold {held} of {opening}: {damage_text}.", is_anomaly=True)
    elif damage and held != opening:  # Transfers are in flight, or a part of the damage is yet to come.
        yield CardLine(
            f"The accounts hold {held} of {opening}, and will end with {held_in_the_end}: {damage_text}.",
            is_anomaly=True,
        )
    elif held < opening:
        yield CardLine(f"{held} in the accounts + {opening - held} in flight = {opening}.")
    elif held > opening:
        yield CardLine(f"{held} in the accounts - {held - opening} still to be debited = {opening}.")
    else:
        yield CardLine(f"The accounts hold all {opening}.")


def _stale_read(played: Played) -> Iterator[CardLine]:
    """Yield a line if the last read was stale: before the read began, a confirmed write had replaced its value."""
    reads = played.confirmed("read")
    if not reads or not played.final_tables:
        return
    read = reads[-1]
    key, value = read.result
    writes = [call for call in played.confirmed("write") if _key_of(call) == key]
    written_ns = {None: 0} | {_value_of(call): call.ended_ns for call in writes}  # Each key begins as None.
    if value not in written_ns:
        return
    for write in reversed(writes):
        if written_ns[value] < write.invoked.time and write.ended_ns < read.invoked.time:
            yield CardLine(
                f"The read at {read.node} is stale: it missed key {key} = {_value_of(write)}.", is_anomaly=True
            )
            return


def _key_of(write: Any) -> Any:
    return write.invoked.value[0]


def _value_of(write: Any) -> Any:
    return write.invoked.value[1]


def _holders(tables: TablesByName, row: str, value: str) -> list[str]:
    """Return the nodes whose table "keys" has this value in this row."""
    return sorted(node for node, rows in tables.get("keys", {}).items() if rows.get(row) == value)


def _sum_of_balances(tables: TablesByName) -> int:
    return sum(sum(map(int, rows.values())) for rows in tables.get("balances", {}).values())
