"""What the plan of a search was made from, so that `--resume` can tell whether the application has changed.

We do not compare the plans themselves, because even two warm-ups of the same application differ in their times, and in
the order of work in the background.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import chain, islice
from pathlib import Path

import msgspec

from chaosctl.applications.records.warm_up import KnownRequest, WarmUp
from chaosctl.applications.search.sharing import files_in
from chaosctl.experiment.toml.dump import as_written
from chaosctl.search.explore import ExploreOptions
from chaosctl.services.experiment.application_model import ApplicationExperiment

FREE_KEYS = ("description", "expect.accept", "expect.ignore", "expect.matters", "expect.verdict")
"""The keys of the experiment that may change before a search is resumed, as they may for `chaosctl check`."""

SOURCE_FILE = re.compile(r"\.(py|[cm]?js|ts|rb|php|go|rs|java|kt|jar|cs|exs?|sh|sql|hurl)$")
"""Only code is compared, because other files in a project change all the time, such as logs and notes."""

MAX_SOURCES = 5000
MAX_SOURCE_BYTES = 1 << 20


class PlanInputs(msgspec.Struct, kw_only=True):
    """The content of resume.json."""

    settings: dict[str, str]
    """A digest of the value of each key of the experiment, and of each option that shapes the plan."""
    sources: dict[str, str]
    """A digest of each file with code, by its path from the experiment's folder."""
    warm_up: WarmUp

    def changed_names(self, settings: Mapping[str, str], sources: Mapping[str, str]) -> list[str]:
        """Return the settings and the source files that are new, changed or gone."""
        return _changed_keys(self.settings, settings) + _changed_keys(self.sources, sources)


def setting_digests(experiment: ApplicationExperiment, options: ExploreOptions) -> dict[str, str]:
    chosen = {"--only": sorted(options.only)}
    return dict(_digests(as_written(experiment) | chosen))


def source_digests(experiment: ApplicationExperiment, experiment_file: Path) -> dict[str, str]:
    """Return the digest of each file with code, by its path from the experiment's folder."""
    base = experiment_file.parent.resolve()
    names = [experiment.workload.folder, *(service.folder for service in experiment.system.services.values())]
    folders = {(base / (name or "")).resolve() for name in names}
    files = chain.from_iterable(files_in(folder) for folder in sorted(folders))
    sources = (file for file in files if SOURCE_FILE.search(file) and file.isprintable())
    return {os.path.relpath(file, base): _file_digest(Path(file)) for file in islice(sources, MAX_SOURCES)}


def changes_between(old: WarmUp, new: WarmUp) -> Iterator[str]:
    """Yield the differences between two warm-ups which show that the application has changed."""
    yield from _differences("The scenario", old.outline, new.outline)
    names = {request.name for request in new.requests}
    for before in old.requests:
        now = new.request(before.name)
        # Work in the background varies between warm-ups, so requests that have some are not compared.
        if before.name in names and not (before.is_async or now.is_async):
            yield from _differences(before.name, _lasting_commits(old, before), _lasting_commits(new, now))


def _changed_keys(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    return [key for key in sorted({*old, *new}) if old.get(key) != new.get(key)]


def _differences(subject: str, old: list[str], new: list[str]) -> Iterator[str]:
    yield from (f"{subject} no longer has {each}" for each in old if each not in new)
    yield from (f"{subject} now has {each}" for each in new if each not in old)


def _lasting_commits(warm_up: WarmUp, request: KnownRequest) -> list[str]:
    """Return a request's commits of SQL and its committing calls to stubs, as texts.

    Writes to a cache are left out, because they depend on the time and so may differ between two warm-ups.
    """
    commits = []
    for message in request.messages:
        is_first_commit = message.commits and not message.is_answer and message.nth == 1
        if is_first_commit and (message.is_sql or warm_up.role_of(message.dest) == "stub"):
            commits.append(str(message))
    return commits


def _digests(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, str]]:
    for key, value in table.items():
        if prefix + key in FREE_KEYS:
            continue
        if isinstance(value, dict):
            yield from _digests(value, f"{prefix}{key}.")
        else:
            yield prefix + key, _digest(repr(value).encode())


def _file_digest(path: Path) -> str:
    """Return a digest of the size and the beginning of a file, or "" if it cannot be read."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return _digest(b"%d %b" % (path.stat().st_size, file.read(MAX_SOURCE_BYTES)))
    return ""


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=8).hexdigest()
