"""Serves the page of a game to one player.

A move can kill processes, so nobody else may play. Any web site can send requests to loopback, and so can other users
of the machine. Therefore:

    a secret in the address     keeps out other sites and other users
    moves only by POST          keep out a link or an image that has got hold of the address
    `Host` must be loopback     keeps out a site whose name resolves to 127.0.0.1 (DNS rebinding)
    `Origin` must be the page   keeps out the forms and scripts of other sites

`Host` may name any port, because an SSH tunnel changes the port.

The page gets `setup` once, and then keeps asking for the next `frame`. `GameServer.obey` lists what it can POST.
"""

import re
import secrets
import socket
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from typing import Any, NamedTuple

import msgspec

from chaosctl.play.engine import Engine, Forecast, NotSimulatedYet, PlaybackControl, RemedyComparison
from chaosctl.play.limits import challenge_of, limits_of
from chaosctl.play.moves import MoveRefused, PlayerCommand
from chaosctl.play.picture import Painter, Picture
from chaosctl.play.rationing import ROWS_TO_SCAN, Rationed
from chaosctl.play.results import CardWriter, ClientCard
from chaosctl.play.simulated import POLL_S, SPEEDS
from chaosctl.reports import html
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S

MAX_UNWATCHED_S = 600
"""A game ends if no page has asked for a picture for so long. A hidden tab still asks once a minute."""

MAX_WALL_S = 3600
"""A game also ends after this time, because a page that is paused and forgotten asks for ever."""

FAREWELL_S = 2
"""How long the server waits for the page to fetch the result."""

MAX_BODY_BYTES = 8192
MAX_CONNECTIONS = 32
MAX_LENGTH_DIGITS = 9
"""A longer `Content-Length` is refused unparsed, because `int` raises an error for thousands of digits."""

SIMULATED_SPAN_NS = 4 * NS_PER_S
LIVE_SPAN_NS = 20 * NS_PER_S
"""How much of the past the page shows, in simulation and on processes."""

LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?")

FILES = {
    "": (Path(__file__).with_name("page.html"), "text/html"),
    **{script.name: (script, "text/javascript") for script in Path(__file__).parent.glob("*.js")},
    "play.css": (Path(__file__).with_name("play.css"), "text/css"),
    "report.css": (Path(html.__file__).with_name("templates") / "page.css", "text/css"),
}

HEADERS = {
    "Content-Security-Policy": "default-src 'self'; img-src data:; frame-ancestors 'none'; base-uri 'none'",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}


class ShownChallenge(msgspec.Struct):
    """A `Challenge` without its function."""

    goal: str
    hint: str
    moves: tuple[str, ...]
    message: str


class GameSetup(msgspec.Struct):
    """What stays the same throughout a game."""

    name: str
    system: str
    summary: str
    speeds: tuple[float, ...]
    """The playback speeds that the player can choose. Empty on real processes, which keep real time."""
    steps: list[str]
    """The labels of the messages and events for which a fault can wait."""
    commands: list[str]
    """The labels of the operator's commands."""
    challenge: ShownChallenge | None
    limits: str
    """What the page cannot show or do on real processes."""
    nodes: tuple[str, ...]
    has_leader: bool
    span_ns: int
    max_length_ns: int


class Result(msgspec.Struct):
    """How a game has ended. `file` and `command` are empty if it could not be saved."""

    verdict: str
    report: str
    file: str = ""
    command: str = ""
    answer: str = ""
    """What the checks have found. For an unknown verdict, its reason, without the advice about keys of the file."""
    note: str = ""
    """Why the game has ended by itself, and how the file differs from all the moves in the original design."""


class ShownFault(NamedTuple):
    """A fault that has put its `nodes` into a `state`. The state is "armed" while it waits for a message or event."""

    name: str
    words: str
    state: str
    nodes: list[str]


class GameFrame(msgspec.Struct):
    """The state of a game at one time. While the engine is not ready, `picture` is None, and `waits_for` says why."""

    now_ns: int
    speed: float
    pace: float
    """The speed at which time passes now."""
    conditions: str
    """The load and the network, which may differ from those of the original file."""
    has_load: bool
    examples: dict[str, Any]
    """A suggested value for each type of operation. For a write, it is a value that no client has sent yet."""
    is_paused: bool
    waits_for: str
    picture: Picture | None
    faults: list[ShownFault]
    """The present faults. In a game, the page lists them before the run has recorded them."""
    has_moves: bool
    has_requests: bool
    """Whether the player has sent operations, which the load would replace."""
    later_moves: int
    changes: int
    """How many changes of the moves Undo can take back."""
    dropped_moves: int
    """How many moves the last of these changes has dropped."""
    forecast: Forecast | None
    card: ClientCard | None
    remedies: list[str]
    comparison: RemedyComparison | None
    is_over: bool
    result: Result | None


class GameServer(ThreadingHTTPServer):
    """Listens on loopback from its creation, and answers after `start`. Raises BadInput for a taken port."""

    allow_reuse_address = sys.platform != "win32"  # There, it would let two servers listen on one port.

    def __init__(self, port: int) -> None:
        try:
            super().__init__(("127.0.0.1", port), _Handler)
        except OSError as error:
            raise BadInput(f"--port: cannot listen on port {port}: {error.strerror}. Choose another.") from error
        self.secret = secrets.token_urlsafe(16)
        self.address = f"http://127.0.0.1:{self.server_port}/{self.secret}/"
        self._lock = threading.Lock()
        self._connections: list[socket.socket] = []
        self._result: Result | None = None
        self._has_shown_result = threading.Event()
        self._start_s = time.monotonic()
        self._card_writer = CardWriter()
        self._examples = Rationed[dict[str, Any]](ROWS_TO_SCAN)

    def server_bind(self) -> None:
        """Bind without the reverse DNS lookup of the base class, which takes 35 s on some Macs."""
        TCPServer.server_bind(self)
        self.server_port = self.server_address[1]

    def start(self, engine: Engine) -> None:
        """Answer requests about this game in other threads, until `stop`."""
        self._engine = engine
        self._span_ns = SIMULATED_SPAN_NS if engine.game.is_simulated else LIVE_SPAN_NS
        self._painter = Painter(engine.game.plan, engine.game.info)
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def stop(self, result: Result) -> None:
        """Show the result on the page, if one is open, and stop answering."""
        self._result = result
        if time.monotonic() - self._engine.watched_s < FAREWELL_S:
            self._has_shown_result.wait(FAREWELL_S)
        self.shutdown()

    def service_actions(self) -> None:
        """End an abandoned game. `serve_forever` calls this all the time."""
        now_s = time.monotonic()
        if self._engine.is_over:
            return
        if now_s - self._engine.watched_s > MAX_UNWATCHED_S:
            self._engine.end(f"The game has ended by itself, because no page was open for {MAX_UNWATCHED_S // 60} min.")
        elif now_s - self._start_s > MAX_WALL_S:
            self._engine.end(f"The game has ended by itself, because it was open for {MAX_WALL_S // 60} min.")

    def process_request(self, request: Any, client_address: Any) -> None:
        """Accept a connection, and cut the oldest connections if too many are open, because each occupies a thread.

        The player's requests end quickly, so an old connection is unlikely to be the player's.
        """
        still_open = [each for each in self._connections if each.fileno() >= 0]
        self._connections = [*still_open, request]
        for oldest in self._connections[:-MAX_CONNECTIONS]:
            with suppress(OSError):
                oldest.shutdown(socket.SHUT_RDWR)
        super().process_request(request, client_address)

    # What the page can ask.

    def setup(self) -> GameSetup:
        game = self._engine.game
        experiment = game.plan.experiment
        pattern = game.plan.subject.pattern
        challenge = challenge_of(game)
        return GameSetup(
            name=printable(experiment.system.subject),
            system=printable(experiment.system.text()),
            summary=printable(pattern.summary) if pattern else "",
            speeds=SPEEDS if game.is_simulated else (),
            steps=list(game.menu.steps),
            commands=list(game.menu.commands),
            challenge=msgspec.convert(challenge._asdict(), ShownChallenge) if challenge else None,
            limits=limits_of(game),
            nodes=tuple(game.info.nodes),
            has_leader=game.info.leader_event is not None,
            span_ns=self._span_ns,
            max_length_ns=self._engine.max_length_ns,
        )

    def frame(self) -> GameFrame:
        """Let the game's time pass, and return what the page shows next."""
        engine = self._engine
        game = self._engine.game
        with self._lock:
            picture = card = None
            if engine.is_over:
                engine.watched_s = time.monotonic()  # As `advance` does, so that `stop` knows that a page is open.
            else:
                engine.advance()
            waits_for = engine.waits_for
            comparison = engine.comparison
            view = engine.view()
            now_ns = engine.now_ns
            is_running = engine.is_running
            made = game.moves_until(engine.moves_until_ns)
            if not waits_for:
                if self._painter.plan is not view.plan:  # As when the player looks at the run with a remedy.
                    self._painter = Painter(view.plan, view.info)
                sent_ns = {move.time_ns for move in made if move.script}
                picture = self._painter.picture(
                    view.rows, now_ns, self._span_ns, view.snapshots, sent_ns, is_running=is_running
                )
                card = self._card_writer.card(view, now_ns, is_running=is_running)
            active, armed = engine.faults()
            faults = [ShownFault(each.name, each.words, each.state, sorted(each.nodes)) for each in active]
            faults += [ShownFault(each.name, each.armed_words, "armed", sorted(each.nodes)) for each in armed]
            find_examples = partial(game.next_examples, engine.rows.operations, now_ns)
            return GameFrame(
                now_ns=now_ns,
                speed=engine.speed,
                pace=engine.pace,
                conditions=game.conditions(engine.moves_until_ns),
                has_load=game.has_load(made),
                examples=self._examples.at(engine.rows, now_ns, find_examples, is_running=is_running),
                is_paused=engine.is_paused,
                waits_for=waits_for,
                picture=picture,
                faults=faults,
                has_moves=bool(made),
                has_requests=any(move.script for move in game.moves),
                later_moves=engine.later_moves,
                changes=len(engine.undo_history),
                dropped_moves=engine.undo_history.dropped_moves(),
                forecast=view.forecast,
                card=card,
                remedies=engine.remedies,
                comparison=comparison,
                is_over=engine.is_over,
                result=self._result,
            )

    def obey(self, name: str, body: bytes) -> str:
        """Carry out a POST. Return "" on success, or else the reason why it is refused.

        `name` is "move" for a move, "time" to control the playback, "finish" to end the game, or "seen" when the page
        has shown the result. Raises msgspec.DecodeError if the body is malformed.
        """
        while True:
            try:
                with self._lock:
                    self._obey(name, body)
            except NotSimulatedYet:  # The page sends its next request only after our response, so the order stays.
                time.sleep(POLL_S)
            except MoveRefused as refusal:
                return printable(str(refusal))
            else:
                return ""

    def _obey(self, name: str, body: bytes) -> None:
        engine = self._engine
        if name == "seen":
            self._has_shown_result.set()
        elif engine.is_over:
            raise MoveRefused("The game is over.")
        elif name == "move":
            engine.move(msgspec.json.decode(body, type=PlayerCommand))
        elif name == "time":
            engine.control(msgspec.json.decode(body, type=PlaybackControl))
        else:
            engine.end()


class _Handler(BaseHTTPRequestHandler):
    server: GameServer
    timeout = 10

    def do_GET(self) -> None:
        name = self._name()
        if name in FILES:
            file, content_type = FILES[name]
            self._answer(HTTPStatus.OK, file.read_bytes(), content_type)
        elif name == "setup":
            self._answer_json(self.server.setup())
        elif name == "frame":
            self._answer_json(self.server.frame())
        else:
            self._answer(HTTPStatus.FORBIDDEN if name is None else HTTPStatus.NOT_FOUND)

    def do_POST(self) -> None:
        name = self._name()
        length = self.headers.get("Content-Length", "0")
        if name is None or self.headers.get("Origin") != f"http://{self.headers.get('Host')}":
            self._answer(HTTPStatus.FORBIDDEN)
        elif name not in ("move", "time", "finish", "seen"):
            self._answer(HTTPStatus.NOT_FOUND)
        elif not (length.isdecimal() and len(length) <= MAX_LENGTH_DIGITS and int(length) <= MAX_BODY_BYTES):
            self._answer(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        else:
            try:
                self._answer_json({"refused": self.server.obey(name, self.rfile.read(int(length)))})
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                self._answer(HTTPStatus.BAD_REQUEST)

    def handle(self) -> None:
        with suppress(ConnectionError):  # A reload cuts the requests that are under way.
            super().handle()

    def log_message(self, *_arguments: Any) -> None:
        """Log nothing, because each line would have the secret."""

    def _name(self) -> str | None:
        """Return what the request asks for, or None if it is not the player's."""
        secret, slash, name = self.path.removeprefix("/").partition("/")
        has_secret = slash and secrets.compare_digest(secret.encode(), self.server.secret.encode())
        return name if has_secret and LOOPBACK.fullmatch(self.headers.get("Host", "")) else None

    def _answer_json(self, value: object) -> None:
        self._answer(HTTPStatus.OK, msgspec.json.encode(value), "application/json")

    def _answer(self, status: HTTPStatus, body: bytes = b"", content_type: str = "text/plain") -> None:
        body = body or b"Open the whole address that chaosctl play has printed.\n"
        self.send_response(status)
        headers = HEADERS | {"Content-Type": f"{content_type}; charset=utf-8", "Content-Length": str(len(body))}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)
