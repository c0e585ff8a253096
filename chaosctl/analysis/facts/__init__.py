"""Derives from a recording the facts that checks, metrics and reports share, each in one place.

run/           the phases and steps of a run, and when each node was down
requests/      why a request was slow or failed
consensus/     leaders, members and quorums
data/          what operations did to registers, queues, logs and locks
visibility/    which writes a read has missed, and which writes are lost
records/       the records of an API
transactions/  distributed transactions, messages and balances
"""
