"""Hand-written mutants of `orders`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant


def _mutant(name: str, step: str, line: str, replacement: str, check: str, schedule: str) -> Mutant:
    return Mutant("orders", name, (Edit(step, line, replacement),), check, f"orders/{schedule}")


ORDERS = (
    _mutant(
        "asks-another-stock",
        "Storefront.reserve",
        "await self.sleep(self.options.request_timeout)",
        'order.asked = self.random.choice(self.placement["stock"])',
        "sold-once",
        "answers-lost",
    ),
    _mutant(
        "tries-one-stock",
        "Storefront.choose_stock",
        'untried = [stock for stock in self.placement["stock"] if stock not in order.tried]',
        'untried = [] if order.tried else self.placement["stock"]',
        "orders-settled",
        "few",
    ),
    _mutant(
        "forgets-open-orders",
        "Storefront.start",
        'if order.status == "pending":',
        "if order.sold and not order.asked:",
        "orders-settled",
        "storefront-crash",
    ),
    _mutant(
        "charges-again",
        "Till.on_charge",
        "if charge.number not in self.charged:",
        "if charge.number:",
        "sold-once",
        "answers-lost",
    ),
    _mutant(
        "gives-up-charging",
        "Storefront.charge",
        "await self.sleep(self.options.request_timeout)",
        "return",
        "orders-settled",
        "till-unreachable",
    ),
    _mutant(
        "age-from-reply",
        "Storefront.ask_levels",
        "self.levels[stock] = CachedLevels(asked_at, answer.left)",
        "self.levels[stock] = CachedLevels(Timestamp(self.now(), self.round), answer.left)",
        "soft-state-bounded",
        "late-levels",
    ),
    _mutant(
        "accepts-stale-messages",
        "Storefront.on_share",
        "if number not in self.orders or order.step > self.orders[number].step:",
        "if number not in self.orders or order.step != self.orders[number].step:",
        "orders-settled",
        "stale-messages",
    ),
)
