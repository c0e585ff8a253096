"""Tells the user at which points a search has crashed the service, and what it has left untested."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from chaosctl.node.file_points import RECOVERY, STOP
from chaosctl.services.crash_points.points import CrashCase, CrashPoint, sides_of
from chaosctl.support.text import abbreviate, plural


@dataclass
class PointCoverage:
    """What a search has seen and done so far."""

    points: list[CrashPoint]
    crashes: list[CrashCase]
    """The case of each trial that has reached its point."""
    missed_points: set[CrashPoint]
    """The points for which a trial has waited in vain."""
    torn_points: set[CrashPoint]
    """The points at which a power cut did tear a write."""
    unseen_writes: set[tuple[str, str]]
    """The mechanism, such as "mmap", and the path of each way of writing that has no points."""
    why_no_power_cuts: str
    has_several_services: bool

    def notes(self) -> Iterator[str]:
        """Yield which points were tried, which were not and why, and what may have had no points at all."""
        points = self.points
        tried = {case.point for case in self.crashes}
        yield from self._tried_notes([point for point in points if point in tried])
        yield from self._untried_notes([point for point in points if point not in tried])

        # A torn write always comes with a power cut, which says nothing about the other points.
        has_cut_power = any(case.is_power_cut and case.point.step.call != "tear" for case in self.crashes)
        if points and not has_cut_power:
            why = self.why_no_power_cuts or "they need more --time"
            yield f"Not tried: power cuts at these points ({why})."
        yield from self._untried_tears(tried)
        yield from self._blind_spots(points)

    def untried(self) -> list[str]:
        """Return the largest gaps among the `notes`, each in a few words."""
        gaps = []
        if missing := set(self.points) - {case.point for case in self.crashes}:
            gaps.append(f"{len(missing)} of {len(self.points)} crash points")
        if not self.points:
            gaps.append("crash points")
        if not self.torn_points:
            gaps.append("torn writes")
        return gaps

    def _tried_notes(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        if not points:
            return
        crashes = self.crashes
        kinds = []
        if power_cuts := sum(case.is_power_cut for case in crashes):
            kinds.append(f"{power_cuts} with a power cut")
        if sole_copies := sum(case.sole_copy for case in crashes):
            kinds.append(f"{sole_copies} with the sole copy")

        where = f"{len(points)} {plural(len(points), 'point')}"
        how_often = f"{len(crashes)} {plural(len(crashes), 'time')}"
        if kinds:
            how_often += f" ({', '.join(kinds)})"
        yield f"Crashed at {where}, {how_often}, just before and just after these calls:"
        yield from self._by_file(points)

    def _untried_notes(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        missed, writes_and_syncs, still_due = [], [], []
        for point in points:
            if point in self.missed_points:
                missed.append(point)
            elif point.is_write_or_sync:
                writes_and_syncs.append(point)
            else:
                still_due.append(point)

        if missed:
            yield "Seen but not tried, because they were not reached again:"
            yield from self._by_file(missed)
        if still_due:
            yield "Seen but not tried, for lack of time:"
            yield from self._by_file(still_due)
        if writes_and_syncs:
            count = len(writes_and_syncs)
            files = abbreviate(sorted({point.step.path for point in writes_and_syncs}))
            yield f"Seen but not tried: {count} points at writes and fsyncs of {files}. They need more --time."

    def _untried_tears(self, tried: set[CrashPoint]) -> Iterator[str]:
        """Yield the files in which no write was torn, and the ways to tear a write that chaosctl lacks."""
        if self.why_no_power_cuts:
            yield f"Not tried: torn writes ({self.why_no_power_cuts})."
            return
        written = {point.step.path for point in self.points if point.step.call == "write"}
        tears = {point for point in self.points if point.step.call == "tear"}
        if files := written - {point.step.path for point in tears}:
            why = "chaosctl saw no fsync of a write across a 4 KiB boundary"
            yield f"Not tried: torn writes to {abbreviate(sorted(files))} ({why})."
        if files := {point.step.path for point in (tears & tried) - self.torn_points}:
            why = "the power cut kept or lost each one as a whole"
            yield f"Not tried: torn writes to {abbreviate(sorted(files))} ({why})."
        yield (
            "Not tried: torn writes through mmap, asynchronous I/O, O_DIRECT, O_SYNC or O_DSYNC, a write that keeps"
            " only its later blocks, and an append that leaves a tail of zeros."
        )
        yield "Not tried: losing a new or renamed file after a later fsync, which on ext4 also saves its directory."

    def _by_file(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        """Yield a list item for each file, such as "- log: truncate; during recovery: rename to log.old"."""
        # The calls by file, and then by occasion, such as "during recovery: ". The occasion of the load is "".
        files: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
        for point in sorted(points, key=lambda each: (each.step.phase, each.action)):
            step = point.step
            call = f"{step.call} to {step.new_path}" if step.new_path else step.call
            sides = sides_of(step, has_power_cuts=not self.why_no_power_cuts)
            if any(point._replace(side=side) not in points for side in sides):
                call += " (only before)" if point.side == "pre" else " (only after)"
            occasion = {RECOVERY: "during recovery: ", STOP: "in a graceful shutdown: "}.get(step.phase, "")
            if point.action and not occasion:
                occasion = f'in "{point.action}": '
            file = f"{step.path} of {point.service}" if self.has_several_services else step.path
            files[file][occasion].append(call)
        for file, occasions in sorted(files.items()):
            texts = (occasion + ", ".join(dict.fromkeys(calls)) for occasion, calls in occasions.items())
            yield f"- {file}: {'; '.join(texts)}"

    def _blind_spots(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        """Yield a note on each part of the service's file handling that the search may not have seen."""
        paths: dict[str, list[str]] = {}
        for mechanism, path in sorted(self.unseen_writes):
            paths.setdefault(mechanism, [])
            if path:
                paths[mechanism].append(path)
        for mechanism, files in paths.items():
            what = f"writes to {abbreviate(files)}" if files else "what the service may do to its files"
            yield f"Not seen: {what} through {mechanism}, because that involves no system call to crash at."
        if not points:
            yield "No crash point was found, because chaosctl saw no call that changes a file in {data}."
        # A file step with a `phase` happened in a recovery or a graceful shutdown, and so not while the service ran.
        elif all(each.step.phase or each.step.call in ("create", "write", "sync", "tear") for each in points):
            yield (
                "chaosctl saw no file renamed, truncated or removed while the service ran. If it takes snapshots or "
                "compacts its files, declare an action for that, or lower its threshold to a few hundred writes."
            )
