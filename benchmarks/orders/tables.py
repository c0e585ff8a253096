"""The tables of the orders API. Run as a script, this is its migration."""

import os
from uuid import UUID, uuid4

from sqlalchemy import ForeignKey, create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine(
    os.environ["DATABASE_URL"],
    pool_pre_ping=True,
    pool_timeout=3,
    # Without the second limit, a transaction whose connection is half-open would keep its locks for ever.
    connect_args={"connect_timeout": 3, "options": "-c idle_in_transaction_session_timeout=5s"},
)


class Table(DeclarativeBase):
    """Collects the tables for `migrate`."""


class Product(Table):
    """Something that can be ordered."""

    __tablename__ = "products"

    name: Mapped[str] = mapped_column(primary_key=True)
    price_cents: Mapped[int]


class Order(Table):
    """An order of one product. Each update raises its `revision`."""

    __tablename__ = "orders"

    id: Mapped[UUID] = mapped_column(primary_key=True, default=uuid4)
    product: Mapped[str] = mapped_column(ForeignKey(Product.name))
    quantity: Mapped[int]
    total_cents: Mapped[int]
    note: Mapped[str]
    revision: Mapped[int] = mapped_column(default=1)


class Receipt(Table):
    """The response to a create, for its retries. It outlasts the order, so a late retry cannot create that again."""

    __tablename__ = "receipts"

    idempotency_key: Mapped[str] = mapped_column(primary_key=True)
    response: Mapped[str]


def migrate() -> None:
    Table.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add(Product(name="tea", price_cents=450))


if __name__ == "__main__":
    migrate()
