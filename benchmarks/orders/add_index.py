"""The migration of the next version of the orders API. It builds an index without blocking writes."""

from sqlalchemy import text
from tables import engine

if __name__ == "__main__":
    # PostgreSQL builds an index concurrently only outside of a transaction.
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.execute(text("CREATE INDEX CONCURRENTLY orders_by_product ON orders (product)"))
