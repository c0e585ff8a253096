"""Distributed transactions: two-phase commit (XA), TCC, saga, outbox and transactional message."""
