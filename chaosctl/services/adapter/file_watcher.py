"""Reports what a node's programs do in their data folder, and stops them at the moment that a crash is meant for.

A *step* is one file call, such as "rename draft to snapshot". It has a *point* on each side: "pre" just before the
call, and "post" just after it (`node/file_points.py`). The runner *arms* a point to crash the node there. Each call
waits in the kernel until we *answer* it, so at an armed point we can *hold* the call:

    the thread at the point    ── call ──| held for HOLD_S |  "post" only: the call happens  |  the runner kills
    all other threads          ─────────────── go on ──────|────────── stopped ──────────────|

The other threads go on for a moment, because many bugs show only if another thread acknowledges a write meanwhile,
which the held step then overlooks. We stop all threads before we let the call happen. Waiting for their next call would
be too late, because a program can change a file without any call: PySyncObj trims its journal through a memory mapping.
"""

import os
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec.structs import asdict

from chaosctl.node.file_points import HOLD_S, NUMBER, RECOVERY, FileStep, matches
from chaosctl.node.host import ArmedPoint
from chaosctl.services.disk.file_steps import STEP_CALLS, UnseenWrites, buffered_range, step_of
from chaosctl.services.disk.torn_writes import UnsyncedWrite, UnsyncedWrites, note_tear
from chaosctl.services.process.call_filter import SystemCall, answer, signals_interrupt_held_calls
from chaosctl.support.capabilities import access_to_process
from chaosctl.support.masking import mask
from chaosctl.support.process_tree import descendants, signal_tree

MAX_CALL_S = 10.0
POLL_S = 0.001

MAX_LAST_CALLS = 6
"""How many of the latest steps the report of a point lists."""

MAX_NAMES_OF_A_LENGTH = 16
"""How many different steps we report with the same call and the same length of name.

Random file names all have one length, so this keeps them from crowding out the other steps.
"""

MAX_UNSEEN_WRITES = 8


class FileWatcher:
    """Sees the `STEP_CALLS` of one incarnation of a node. `send` takes the body of a report to the runner."""

    def __init__(
        self,
        data_folder: Path,
        armed: Iterable[ArmedPoint],
        send: Callable[[dict[str, Any]], None],
        *,
        is_restart: bool,
    ) -> None:
        self.phase = RECOVERY if is_restart else ""
        """RECOVERY, STOP, or "" during ordinary work. The adapter updates it, and it is a part of each point's name."""
        self._folder = os.path.realpath(data_folder)
        self._send = send
        self._lock = threading.Lock()
        # How often the programs have passed each armed point, since it was armed or the node has started.
        self._passes = dict.fromkeys(armed, 0)
        self._is_holding = False
        self._unsynced = UnsyncedWrites(Path(self._folder))
        # The latest steps, each with its number of repetitions.
        self._last_calls: list[tuple[FileStep, int]] = []
        # How often each step has happened, grouped by its call and the length of its text. See `_count`.
        self._counts: dict[tuple[str, int], Counter[str]] = {}
        self._unseen_writes: set[UnseenWrites] = set()

    def arm(self, point: ArmedPoint) -> None:
        with self._lock:
            self._passes[point] = 0

    def disarm(self) -> None:
        with self._lock:
            self._passes.clear()

    def count_anew(self) -> None:
        """Reset the counts, so that each step is reported again and the runner learns which steps an action causes."""
        with self._lock:
            self._counts.clear()

    def intercept(self, filter_fd: int, call: SystemCall) -> bool:
        """Note a system call, and return whether we hold it for a crash. If not, the caller must answer the call."""
        found = self._inspect(call) if call.name in STEP_CALLS else None
        if isinstance(found, UnseenWrites):
            self._report_unseen(found)
        if not isinstance(found, FileStep):
            return False

        step = found._replace(path=mask(found.path), new_path=mask(found.new_path), phase=self.phase)
        with self._lock:
            # A sync that a power cut could tear counts as two steps: a made-up call "tear", and the sync itself.
            to_tear = self._track_writes(found, call)
            if to_tear and self._hold_if_due(step._replace(call="tear"), filter_fd, call, to_tear):
                return True
            if self._hold_if_due(step, filter_fd, call):
                return True
            self._remember(step)
        return False

    def _hold_if_due(
        self, step: FileStep, filter_fd: int, call: SystemCall, to_tear: UnsyncedWrite | None = None
    ) -> bool:
        """Count a step, and return whether a crash is due at it.

        If so, its call stays without an answer, and `_stop_at` takes over after HOLD_S. `_is_holding` then stays set
        until the runner kills us, unless `_stop_at` finds the point disarmed.
        """
        self._count(step)
        for armed, side in self._due_points(step):
            if armed.action != "crash":
                self._report_point(armed, step, side)
            elif not self._is_holding:  # Otherwise an earlier point is about to crash the node.
                self._is_holding = True
                hold_s = 0 if to_tear else HOLD_S  # Another thread could sync the write meanwhile.
                threading.Timer(hold_s, self._stop_at, (armed, step, side, filter_fd, call, to_tear)).start()
                return True
        return False

    def _track_writes(self, step: FileStep, call: SystemCall) -> UnsyncedWrite | None:
        """Follow the unsynced writes, and return one that a power cut at this step could tear."""
        if step.call != "write":
            return self._unsynced.saw_step(step)
        offsets = None
        # After an error, the call will fail too, or its process has ended.
        with suppress(OSError, OverflowError), access_to_process(call.thread_id):
            offsets = buffered_range(call)
        if offsets:
            self._unsynced.saw_write(step.path, offsets)
        return None

    def _inspect(self, call: SystemCall) -> FileStep | UnseenWrites | None:
        try:
            with access_to_process(call.thread_id):
                return step_of(call, self._folder)
        except PermissionError:
            return UnseenWrites("a process that chaosctl may not inspect")
        except (OSError, OverflowError):  # The call will fail too, or its process has ended.
            return None

    def _due_points(self, step: FileStep) -> list[tuple[ArmedPoint, str]]:
        """Count a pass of each armed point that matches this step.

        Returns the points that have now reached their `nth` pass, each with its side, "pre" or "post".
        """
        due = []
        for armed in self._passes:
            if matches(armed.name, step.point("pre")):
                side = "pre"
            elif matches(armed.name, step.point("post")):
                side = "post"
            else:
                continue
            self._passes[armed] += 1
            if self._passes[armed] == armed.nth:
                due.append((armed, side))
        return due

    def _stop_at(
        self,
        armed: ArmedPoint,
        step: FileStep,
        side: str,
        filter_fd: int,
        call: SystemCall,
        to_tear: UnsyncedWrite | None,
    ) -> None:
        """Stop the programs before or after the held call, and ask the runner to kill them."""
        with self._lock:
            if armed not in self._passes:  # The runner has given up on this point meanwhile.
                self._is_holding = False
                answer(filter_fd, call)
                return
            # Before Linux 5.19, SIGSTOP would interrupt the held call. There we must let the call go first, and stop
            # the programs as soon after it as we can.
            answers_first = side == "post" and signals_interrupt_held_calls()
            if answers_first:
                answer(filter_fd, call)
            for pid in descendants(os.getpid()):
                signal_tree(pid, signal.SIGSTOP)
            if to_tear:
                note_tear(Path(self._folder), to_tear)
            if side == "post":
                if not answers_first:
                    answer(filter_fd, call)
                _wait_until_stopped(call.thread_id)
                self._remember(step)
            self._report_point(armed, step, side)

    # What the runner is told.

    def _count(self, step: FileStep) -> None:
        """Count a step, and report it the first, second, fourth, eighth time and so on.

        Steps that differ only in their numbers, such as writes to "1.log" and "2.log", count as the same step.
        """
        counts = self._counts.setdefault((step.call, len(step.text)), Counter())
        name = NUMBER.sub("#", step.point(""))
        if name in counts or len(counts) < MAX_NAMES_OF_A_LENGTH:
            counts[name] += 1
            if counts[name].bit_count() == 1:  # A power of two.
                self._send({"type": "file_step", "step": list(step), "count": counts[name]})

    def _remember(self, step: FileStep) -> None:
        """Add a step to `_last_calls`, and merge it with an equal earlier step if possible.

        Writes and syncs usually alternate, so we look back past other writes and syncs. We never merge across a step
        that creates, truncates, renames or removes a file.
        """
        calls = self._last_calls
        count = 1
        for index in reversed(range(len(calls))):
            earlier_step, earlier_count = calls[index]
            if not (step.only_changes_content and earlier_step.only_changes_content):
                break
            if earlier_step == step:
                count += earlier_count
                del calls[index]
                break
        calls.append((step, count))
        del calls[:-MAX_LAST_CALLS]

    def _report_point(self, armed: ArmedPoint, step: FileStep, side: str) -> None:
        calls = [f"{each.text} ({count} times)" if count > 1 else each.text for each, count in self._last_calls]
        # The runner finds the fault by what it has armed.
        self._send({"type": "point_reached", "point": step.point(side), "armed": asdict(armed), "file_calls": calls})

    def _report_unseen(self, writes: UnseenWrites) -> None:
        """Tell the runner, once, that a program can write in a way that needs no call which we could hold."""
        writes = writes._replace(path=NUMBER.sub("#", mask(writes.path)))
        if writes not in self._unseen_writes and len(self._unseen_writes) < MAX_UNSEEN_WRITES:
            self._unseen_writes.add(writes)
            self._send({"type": "unseen_writes", **writes._asdict()})


def _wait_until_stopped(thread_id: int) -> None:
    """Wait until a thread has returned from its call. It then meets the SIGSTOP before it runs any code."""
    deadline_s = time.monotonic() + MAX_CALL_S
    with suppress(OSError):  # A fault has killed it meanwhile.
        while not _is_stopped(thread_id) and time.monotonic() < deadline_s:
            time.sleep(POLL_S)


def _is_stopped(thread_id: int) -> bool:
    stat = Path(f"/proc/{thread_id}/stat").read_bytes()  # Such as "4711 (name) T ...", where T is the state.
    _, _, after_name = stat.rpartition(b") ")
    return after_name.startswith(b"T")
