"""Gives all designs of a review the same service that commits an order first.

No order is accepted while that service is down, and the patterns have different defaults for it. So a table with those
defaults would rank the designs by a choice that is no part of them.
"""

from collections.abc import Mapping

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.review_keys import DESIGNS
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.validation.scope import selected_name
from chaosctl.experiment.values import TomlTable, children, short_toml_text

COMMITS_FIRST = "commits_first"

SHOP_WORKLOAD = "order"

DEFAULT_FIRST_SERVICE = "stock"
"""It is the service that rejects most orders, and in a transactional message only the first one can reject."""


def agreed_first_service(data: TomlTable, changes_by_design: Mapping[str, TomlTable], diagnostics: Diagnostics) -> str:
    """Return the service that the file or its designs name, or else the default. Reports a design that disagrees."""
    agreed = _options_in(data).get(COMMITS_FIRST)
    for name, changes in changes_by_design.items():
        own = _options_in(changes).get(COMMITS_FIRST)
        if agreed is None:
            agreed = own
        elif own not in (None, agreed):
            problem = (
                f"is {short_toml_text(agreed)} for another design, and must be the same for all, so that they can be "
                f"compared. To try both, use --vary system.options.{COMMITS_FIRST}={agreed},{own}."
            )
            diagnostics.add((DESIGNS, name, "system", "options", COMMITS_FIRST), problem)
    return DEFAULT_FIRST_SERVICE if agreed is None else str(agreed)


def set_first_service(data: TomlTable, service: str, catalogue: Catalogue) -> None:
    """Give a merged design this service, unless an override names another. In XA or one node, none is first."""
    name = selected_name(data, "system", "pattern", catalogue.patterns)
    if name is None:
        return
    pattern = catalogue.load_pattern(name)
    workload = dict(children(data.get("workload"))).get("kind")
    options = data["system"].get("options")
    if workload != SHOP_WORKLOAD or not isinstance(options, dict):  # A shop needs options, so the loader reports this.
        return
    if COMMITS_FIRST not in pattern.options.__struct_fields__:
        options.pop(COMMITS_FIRST, None)
    elif pattern.data_roles and options.get("items"):
        options.setdefault(COMMITS_FIRST, service)


def first_service_of(data: TomlTable) -> str:
    """Return the service that `set_first_service` has left in a design, or "" if none commits first."""
    return str(_options_in(data).get(COMMITS_FIRST, ""))


def _options_in(data: object) -> Mapping[object, object]:
    system = dict(children(data)).get("system")
    return dict(children(dict(children(system)).get("options")))
