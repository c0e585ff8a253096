"""Finds the stack traces of Python and Node in a log, and keeps the frames of the program's own code.

An application may itself be installed in site-packages or node_modules. So a frame counts as its own unless it belongs
to the language or to one of the `LIBRARIES`. A library that is missing there costs a few lines of a report.
"""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import unquote

from chaosctl.applications.records.trials import StackFrame, StackTrace

LIBRARIES = re.compile(
    r"""
    # Drivers and clients.
      psycopg.* | asyncpg | pg8000 | pymysql | MySQLdb | mysql2? | mariadb | aiomysql | asyncmy | pg(-.*)? | postgres
    | (io)?redis | @redis/.* | pika | aio_pika | aiormq | amqp(lib)? | kombu | requests | urllib3 | httpx | httpcore
    | axios | undici | node-fetch | got | nodemailer
    # Mappers.
    | sqlalchemy | sqlmodel | peewee | playhouse | tortoise | sequelize | knex | typeorm | kysely | objection
    | drizzle-orm | @prisma/.* | @mikro-orm/.* | retry-as-promised
    # Frameworks, their servers, and job queues.
    | django | rest_framework | asgiref | flask | werkzeug | starlette | fastapi | aiohttp | tornado | twisted | anyio
    | trio | gevent | gunicorn | uvicorn | waitress | click | sentry_sdk | express | router | body-parser | raw-body
    | koa(-.*)? | fastify | hono | next | @(nestjs|hapi|hono|koa|fastify)/.* | rxjs | bluebird
    | celery | billiard | dramatiq | rq | bull(mq)?
    """,
    re.VERBOSE,
)

MAX_LINE_CHARS = 600
MAX_TEXT_CHARS = 120
MAX_FRAMES = 30
MAX_DEPTH = 500
MAX_ERROR_LINES = 8

_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_JSON_STRING = re.compile(r'"(?:[^"\\]|\\.)*+"?')
_PYTHON_FRAME = re.compile(r'File "([^"]+)", line ([0-9]{1,7}), in (\S+)')
_NODE_FRAME = re.compile(r"\sat (?:async )?(?:([^(]+) \()?(file://)?((?:/|node:).*?):([0-9]{1,7}):[0-9]+\)?[ {,]*$")
_ERROR = re.compile(r"(?<![\w.])[\w.]*(?:[eE]rror|Exception)\w*(?=:| \[|\s*$).*")
_WORDS_BEFORE_VALUES = re.compile(r"[\w.]+(?::(?: [A-Za-z]+(?=[ .,:]|$))+)?")
_INSTALLED = re.compile(r"(?:.*/)?(?:site-packages|dist-packages|node_modules)/((@[^/]+/[^/]+|\.?[^/.]+).*)")
_OF_LANGUAGE = re.compile(r"^<|^node:|/lib(?:64)?/(?:python|pypy)[0-9.]+t?/|\.pyx$")
_LOST_CONNECTION = re.compile(r"connect|socket|ECONN|broken ?pipe|EPIPE|gone away|consuming input", re.IGNORECASE)


@dataclass
class _Raised:
    """One exception with all its frames, the outermost first."""

    error: str = ""
    frames: list[StackFrame] = field(default_factory=list)
    wraps_last: bool = False
    """Whether the exception before it is its direct cause."""

    @property
    def is_lost_connection(self) -> bool:
        return bool(_LOST_CONNECTION.search(self.error))


def stack_traces(log: Iterable[str], service: str) -> list[StackTrace]:
    """Return the different traces that have own frames, those of a lost connection first."""
    lines = [_COLOUR.sub("", line[:MAX_LINE_CHARS]) for entry in log for line in _unquoted(entry)]
    raised = [*map(_joined, _python_chains(lines)), *_node_errors(lines)]
    traces: dict[tuple[StackFrame, ...], StackTrace] = {}
    for each in sorted(raised, key=lambda each: not each.is_lost_connection):
        own_frames = _own_frames(reversed(each.frames))
        frames = tuple(dict.fromkeys(own_frames))[:MAX_FRAMES]  # A recursion repeats its frames.
        if frames and frames not in traces:
            words = _WORDS_BEFORE_VALUES.match(each.error[:MAX_TEXT_CHARS])
            traces[frames] = StackTrace(service, words[0] if words else "", frames)
    return list(traces.values())


def _unquoted(entry: str) -> list[str]:
    """Return the lines of the strings in an entry of JSON or logfmt, if those may be a trace. Otherwise, the entry."""
    if "\\n" not in entry:
        return [entry]
    lines = []
    for string in _JSON_STRING.findall(entry):
        if "\\n  " in string:
            with suppress(ValueError):
                lines += json.loads(string).encode(errors="replace").decode().splitlines()
    return lines or [entry]


def _python_chains(lines: list[str]) -> list[list[_Raised]]:
    """Return the exceptions that were printed together. Each line may have a prefix, as in an exception group."""
    chains: list[list[_Raised]] = []
    current: _Raised | None = None
    link = ""  # The sentence that ties the next exception to the one above.
    margin = 0  # The width of the prefix.
    for line in lines:
        if "Traceback (most recent call last)" in line:
            if not (link and chains):
                chains.append([])
            current, link = _Raised(wraps_last="direct cause" in link), ""
            chains[-1].append(current)
        elif "he above exception" in line:
            link = line
        elif current and (found := _PYTHON_FRAME.search(line)):
            current.frames.append(StackFrame(found[1], int(found[2]), found[3]))
            margin = max(0, found.start() - 2)
        elif current and current.frames:
            last, text = current.frames[-1], line[margin:]
            if text[:1].strip():  # The first line that is not indented names the error.
                current.error, current = text, None
            elif text.startswith("    ") and not last.code:
                current.frames[-1] = StackFrame(last.file, last.line, last.function, text.strip()[:MAX_TEXT_CHARS])
    return chains


def _joined(chain: list[_Raised]) -> _Raised:
    """Return the exception of a chain that shows what has failed, with its callers, which only later ones have.

    That is neither always the first, such as the KeyError of a cache, nor the last, such as a ROLLBACK that failed too.
    """
    lost_connections = [position for position, each in enumerate(chain) if each.is_lost_connection]
    unwrapped = [position for position, each in enumerate(chain) if not each.wraps_last]
    start = lost_connections[0] if lost_connections else max(unwrapped, default=0)
    frames = chain[start].frames
    if not frames:
        return _Raised(chain[start].error)
    for later in chain[start + 1 :]:
        # A trace begins at the function that caught it. The later trace has the callers of that function.
        catcher = frames[0].file, frames[0].function
        matches = [position for position, frame in enumerate(later.frames) if (frame.file, frame.function) == catcher]
        end = max(matches, default=len(later.frames))
        frames = (later.frames[:end] + frames)[-MAX_DEPTH:]
    return _Raised(chain[start].error, frames)


def _node_errors(lines: list[str]) -> list[_Raised]:
    """Return an error for each block of frames, named by the nearest line above it that looks like an error."""
    errors: list[_Raised] = []
    above: list[str] = []  # The lines since the last frame.
    for line in lines:
        if found := _NODE_FRAME.search(line):
            if above or not errors:
                headings = filter(None, map(_ERROR.search, reversed(above[-MAX_ERROR_LINES:])))
                errors.append(_Raised(next((heading[0] for heading in headings), "")))
                above = []
            function, is_url, file, number = found.groups("")
            errors[-1].frames.insert(0, StackFrame(unquote(file) if is_url else file, int(number), function))
        elif "    at " not in line:  # Such as "at new Promise (<anonymous>)".
            above.append(line)
    return errors


def _own_frames(frames: Iterable[StackFrame]) -> Iterator[StackFrame]:
    """Yield the frames that belong neither to the language nor to a known library."""
    for frame in frames:
        if installed := _INSTALLED.match(frame.file):
            if not LIBRARIES.fullmatch(installed[2]):
                yield StackFrame(installed[1], frame.line, frame.function, frame.code, is_installed=True)
        elif not _OF_LANGUAGE.search(frame.file):
            yield frame
