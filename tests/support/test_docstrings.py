"""The descriptions of the catalogue are read from the source, and must be those that Python sees."""

import inspect

from chaosctl.analysis.checks import CLASSES, ISOLATION
from chaosctl.analysis.metrics import METRICS
from chaosctl.faults import FAULTS
from chaosctl.support import registry


def test_the_docstring_in_the_source_is_that_of_the_imported_class() -> None:
    for reference in (*CLASSES.values(), ISOLATION, *METRICS.values(), *FAULTS.values()):
        assert registry.docstring(reference) == inspect.getdoc(registry.load(reference)), reference
