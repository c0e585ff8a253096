"""Builds histories of a key-value store by hand. Times are in ms."""

from tests.analysis.metrics.run_builder import RunBuilder


class Store(RunBuilder):
    """A run on one key: `write(0, 1).read(20, 1)` writes 1 at 0 ms and reads it at 20 ms. Each takes 10 ms."""

    def __init__(self, workload="key-value", **info_fields):
        super().__init__(workload=workload, **info_fields)

    def call(self, *args, **row_fields):
        super().call(*args, **row_fields)
        for index, row in enumerate(self.recording.operations):  # As a recorder numbers them: in order of time.
            row.index = index
        return self

    def write(self, at_ms, value, took_ms=10, outcome="ok", **row_fields):
        return self.call(at_ms, took_ms, outcome, f="write", value=[0, value], **row_fields)

    def read(self, at_ms, value, **row_fields):
        return self.call(at_ms, 10, "ok", f="read", value=[0, value], **row_fields)

    def report_replacement(self, at_ms, value, *, seen):
        """Report that `value` replaced the values that its writer had seen."""
        return self.event(at_ms, "n1", "replaced", role="replica", key=0, value=value, values=seen)

    def report_conflict(self, at_ms, value, *, winner):
        """Report that a replica dropped `value` for `winner`."""
        return self.event(at_ms, "n1", "superseded", role="replica", key=0, value=value, winner=winner)
