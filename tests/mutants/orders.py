"""Hand-written mutants of the pattern `orders`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

ORDERS = (
    # After a timeout, the order goes to another stock, although the first may have sold a unit.
    Mutant(
        pattern="orders",
        name="asks-another-stock",
        edits=(
            Edit(
                "Storefront.reserve",
                old="self.emit(ReserveRetried(order=number))",
                new='order.waits_for = self.random.choice(self.placement["stock"])',
            ),
        ),
        check="idempotency",
        schedule="orders/answers-lost",
    ),
    # An order is refused as soon as one stock has no unit.
    Mutant(
        pattern="orders",
        name="tries-one-stock",
        edits=(
            Edit(
                "Storefront.choose_stock",
                old='untried = [stock for stock in self.placement["stock"] if stock not in order.tried]',
                new='untried = [] if order.tried else self.placement["stock"]',
            ),
        ),
        check="orders-settled",
        schedule="orders/few",
    ),
    # A restart continues only some of the pending orders.
    Mutant(
        pattern="orders",
        name="forgets-open-orders",
        edits=(
            Edit("Storefront.start", old='if order.status == "pending":', new="if order.sold and not order.waits_for:"),
        ),
        check="orders-settled",
        schedule="orders/storefront-crash",
    ),
    # A payment node charges a repeated request again.
    Mutant(
        pattern="orders",
        name="charges-again",
        edits=(Edit("Payment.on_charge", old="if charge.number not in self.charged:", new="if charge.number:"),),
        check="idempotency",
        schedule="orders/answers-lost",
    ),
    # An order counts as filled although the payment node never answered.
    Mutant(
        pattern="orders",
        name="gives-up-charging",
        edits=(Edit("Storefront.charge", old="continue", new="return"),),
        check="orders-settled",
        schedule="orders/payment-unreachable",
    ),
    # The age of stock levels counts from the answer, not from the question.
    Mutant(
        pattern="orders",
        name="age-from-reply",
        edits=(
            Edit(
                "Storefront.ask_levels",
                old="self.levels[stock] = CachedLevels(asked_at, answer.left)",
                new="self.levels[stock] = CachedLevels(Timestamp(self.now(), self.refresh_count), answer.left)",
            ),
        ),
        check="bounded-staleness",
        schedule="orders/late-levels",
    ),
    # A late copy of an order overwrites a newer one.
    Mutant(
        pattern="orders",
        name="accepts-stale-messages",
        edits=(
            Edit(
                "Storefront.on_replicate",
                old="if number not in self.orders or order.version > self.orders[number].version:",
                new="if number not in self.orders or order.version != self.orders[number].version:",
            ),
        ),
        check="orders-settled",
        schedule="orders/stale-messages",
    ),
)
