"""A short notation for the place of a single fault."""

from chaosctl.search.fault_sites import FaultSite


def place_of(text: str) -> FaultSite:
    """Parse a point (`n1/role.point:pre#1`) or a message (`prepare n1->n2#1`)."""
    site, _, nth = text.rpartition("#")
    if " " in site:
        name, _, ends = site.partition(" ")
        node, _, dest = ends.partition("->")
        return FaultSite(node, name, dest, int(nth))
    node, _, name = site.partition("/")
    return FaultSite(node, name, "", int(nth))
