"""Creates the tables of api.py. It runs once, before the replicas start."""

import os

import psycopg

SCHEMA = """
CREATE TABLE customers (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    name text NOT NULL
);
CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    customer_id bigint NOT NULL REFERENCES customers,
    item text NOT NULL,
    quantity integer NOT NULL,
    idempotency_key text UNIQUE
);
"""

with psycopg.connect(os.environ["DATABASE_URL"]) as db:
    db.execute(SCHEMA)
