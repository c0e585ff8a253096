"""Write the table of limits, which ends the source of the reference's page on the experiment file.

    python scripts/limits.py && python scripts/write_reference.py

Each number comes from the constant or the field that enforces it, and a test fails until the page agrees.
"""

from pathlib import Path
from typing import NamedTuple

from chaosctl.analysis.importing import edn, formats
from chaosctl.applications.execution.changes.server_rows import MAX_CHANGES
from chaosctl.applications.experiment.model import TrialExperiment
from chaosctl.experiment import model, values
from chaosctl.experiment.fault_table import MAX_OCCURRENCES
from chaosctl.experiment.pattern_model import MAX_VERIFY_BOUND, CpuTable
from chaosctl.experiment.table import TableModel
from chaosctl.experiment.timeouts import MAX_EXPIRIES
from chaosctl.experiment.toml import parsing
from chaosctl.experiment.validation.regions import MAX_REGIONS
from chaosctl.node.pattern import MAX_COUNT
from chaosctl.node.variables import MAX_VARIABLES_BYTES
from chaosctl.play.game import MAX_MOVES
from chaosctl.recording.files import log_files, node_logs
from chaosctl.runner.cluster.router import MAX_JSON_DEPTH
from chaosctl.runner.runtimes import lines
from chaosctl.runner.workloads.operation_log import MAX_SENT_OPERATIONS
from chaosctl.search.baselines import file as baseline_file
from chaosctl.services.adapter.http import pages
from chaosctl.services.adapter.http.messages import MAX_RESPONSE_BYTES
from chaosctl.services.adapter.http.session import MAX_REDIRECTS
from chaosctl.services.adapter.limits import MAX_ID_CHARS, MAX_VALUE_CHARS
from chaosctl.services.experiment.model import ServiceTable
from chaosctl.services.requests.scenario import MAX_REQUESTS

PAGE = Path(__file__).parent / "reference" / "experiment.md.in"
HEADINGS = "| what | limit | beyond the limit |\n|---|---|---|\n"

REFUSED = "refused"
UNKNOWN = "the run ends as `unknown`"

BYTES_PER_UNIT = {"GB": 10**9, "MiB": 2**20, "MB": 10**6, "KiB": 2**10, "B": 1}


class Limit(NamedTuple):
    """A row of the table."""

    what: str
    limit: str
    beyond: str = REFUSED


def _count(what: str, limit: int, beyond: str = REFUSED) -> Limit:
    return Limit(what, f"{limit:,}", beyond)


def _size(what: str, limit_bytes: int, beyond: str = REFUSED) -> Limit:
    unit = next(unit for unit, size in BYTES_PER_UNIT.items() if limit_bytes % size == 0)
    return Limit(what, f"{limit_bytes // BYTES_PER_UNIT[unit]:,} {unit}", beyond)


def _bound(table: type[TableModel], key: str) -> int:
    """Return the largest value or length that a field accepts."""
    constraints = table.model_fields[key].metadata
    (bound,) = (getattr(each, name) for each in constraints for name in ("le", "max_length") if hasattr(each, name))
    return int(bound)


LIMITS = (
    _size("Size of an experiment file", parsing.MAX_FILE_BYTES),
    _count("Levels of tables and lists in it", parsing.MAX_DEPTH),
    Limit("Longest duration", values.duration_text(values.MAX_DURATION_S)),
    Limit("Shortest duration above 0", values.duration_text(values.MIN_DURATION_S)),
    Limit("A derived time, such as the default `grace`", values.duration_text(model.MAX_DERIVED_S)),
    _count("Nodes", model.MAX_NODES),
    _count("Replicas of a service", _bound(ServiceTable, "replicas")),
    _count("Regions", MAX_REGIONS),
    _count("`network.timeout_factor`, given or derived", model.MAX_TIMEOUT_FACTOR),
    _count("Expiries of one timeout or interval of a pattern in a run", MAX_EXPIRIES),
    _count("Faults", _bound(model.Experiment, "faults")),
    _count("Repetitions of one fault", MAX_OCCURRENCES),
    _count("Trials in a file", _bound(TrialExperiment, "trials")),
    _count("Operations that a file asks for, in `duration` and `grace`", model.MAX_OPERATIONS),
    _count("The operations that a `rate` gives, times the nodes of a pattern", model.MAX_NODE_OPERATIONS),
    _count("Operations per second", model.MAX_RATE),
    _count("Stages", _bound(model.WorkloadTable, "stages")),
    _count("Clients", _bound(model.WorkloadTable, "clients")),
    _count("Operations in a `burst`", _bound(model.WorkloadTable, "burst")),
    _count("`workload.retries`", _bound(model.WorkloadTable, "retries")),
    _count("`workload.partition_writes`", _bound(model.WorkloadTable, "partition_writes")),
    _count("Keys, accounts or items", MAX_COUNT),
    _size("`value_size`", values.MAX_SIZE_MIB * BYTES_PER_UNIT["MiB"]),
    _count("`cpu.queue`", _bound(CpuTable, "queue")),
    _count("`timers`, `crashes`, `duplicates` or `slow_syncs` in `[verify]`", MAX_VERIFY_BOUND),
    _count("Levels of collections in a history, in EDN or JSON", edn.MAX_DEPTH),
    _size("Unpacked size of a history in gzip", formats.MAX_DECOMPRESSED_BYTES),
    _count("Levels of JSON in a baseline", baseline_file.MAX_DEPTH),
    _size("A line in a file of a stored run", log_files.MAX_LINE_BYTES),
    _count("Factor by which a compressed file of a stored run expands", log_files.MAX_EXPANSION),
    _count("Moves in a game", MAX_MOVES, "the move is rejected"),
    _count("Operations that clients really send", MAX_SENT_OPERATIONS, "the run stops, with exit code 2"),
    _size("A message of your own node", lines.MAX_LINE_BYTES, "it is dropped and reported"),
    _count("Levels of JSON in such a message", MAX_JSON_DEPTH, "it is dropped and reported"),
    _size("The variables of a node", MAX_VARIABLES_BYTES, "invariants are checked only until then"),
    _size("An HTTP response, also after decompression", MAX_RESPONSE_BYTES, UNKNOWN),
    _count("Redirects of one request, unless they run in a circle", MAX_REDIRECTS, UNKNOWN),
    _count("Characters of an ID that a service chooses", MAX_ID_CHARS, UNKNOWN),
    _count("Characters of a value that a service returns", MAX_VALUE_CHARS, "its start and a hash are recorded"),
    _size("The recorded values of one operation of a service", lines.MAX_LINE_BYTES, UNKNOWN),
    _count("Levels of JSON in them", MAX_JSON_DEPTH, UNKNOWN),
    _count("Pages of a list", pages.MAX_PAGES, UNKNOWN),
    _count("Empty pages in a row", pages.MAX_EMPTY_PAGES, UNKNOWN),
    _size("The values on all pages of a list", pages.MAX_LIST_CHARS, UNKNOWN),
    Limit("The time to read all pages", values.duration_text(pages.MAX_LIST_S), UNKNOWN),
    _count("Requests in one run of a scenario", MAX_REQUESTS, "it counts as not finished"),
    _count("Rows that change in a trial", MAX_CHANGES, "the trial is not judged"),
    Limit(
        "The whole log of a node",
        f"{node_logs.FULL_BYTES >> 20} MiB or {node_logs.FULL_LINES:,} lines",
        "repeated lines are dropped",
    ),
    _size("The log of a node without repeated lines", node_logs.MAX_BYTES, "all further lines are dropped"),
)


def table() -> str:
    """Return the limits in Markdown."""
    return HEADINGS + "".join(f"| {' | '.join(row)} |\n" for row in LIMITS)


if __name__ == "__main__":
    PAGE.write_text(PAGE.read_text("utf-8").partition(HEADINGS)[0] + table(), "utf-8")
