"""The way of one message: from the line a process wrote, through the network, to the inbox it is meant for.

Every message of every runtime passes here, clients' too: so a cut, a delay, a trigger and the message log have one
implementation. A link is known by the process that wrote the line and the destination; the `src` it wrote is kept.

The clock is read once a message, which is sent, routed, and where its link takes no time delivered, in that instant.
"""

import re
from functools import partial
from typing import Any, Protocol

import msgspec

from chaosctl.history.records import MessageRow
from chaosctl.network.network import Delivery, Message, Network
from chaosctl.node.messages import RUNNER
from chaosctl.runner.journal import Journal
from chaosctl.runner.maelstrom_services import Service
from chaosctl.runner.members import INIT_CLIENT, Members
from chaosctl.runtimes.runtime import Runtime
from chaosctl.workloads.clients import Clients

NEVER_ASKED = "never-asked"
"""Why an answer is dropped whose in_reply_to is no request's msg_id."""

FIRST_LINE_SHOWN = 200
"""Of a line that is no message so many characters are recorded."""

DEEPEST = 100
"""Lists and objects inside one another in one line: deeper ones would end whatever reads them by recursion."""

_BRACKET = re.compile(rb'"(?:[^"\\]|\\.)*"|([\[{])|([\]}])')


class Envelope(msgspec.Struct, gc=False):
    """Maelstrom's envelope; keys that we don't know are the node's own affair."""

    src: str
    dest: str
    body: msgspec.Raw


class Header(msgspec.Struct, gc=False):
    """What the runner reads of a body."""

    type: str = ""
    msg_id: int | None = None
    in_reply_to: int | None = None


_decode_envelope = msgspec.json.Decoder(Envelope).decode
_decode_header = msgspec.json.Decoder(Header).decode
_decode_body = msgspec.json.Decoder(dict[str, Any]).decode
_encode = msgspec.json.Encoder().encode


class Listener(Protocol):
    """Who wants to see messages before they are routed, by type, and what nodes say to the runner."""

    wanted_types: set[str]

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """See a message at its send, before it is routed."""

    def runner_line(self, node: str, body: msgspec.Raw) -> None:
        """Take what a node said to the runner."""


class Router:
    """Decodes, logs, routes and delivers."""

    def __init__(self, runtime: Runtime, network: Network, members: Members, journal: Journal) -> None:
        self.network = network
        self.clients: Clients | None = None
        self.services: dict[str, Service] = {}
        self.listener: Listener | None = None
        self.count = 0
        self._runtime, self._members, self._journal = runtime, members, journal
        self._nodes = members.members
        self._is_logged = journal.recorder.messages_wanted
        self._held: dict[int, bytes] = {}
        self.longest_silence_ns = 0
        self._wrote_ns: dict[str, int] = {}

    def node_wrote(self, node: str, line: bytes) -> None:
        """Take a line of a node's stdout: a message, a report to the runner, or an error, which is recorded."""
        if self._members.are_strangers and _is_too_deep(line):
            self._mistake(node, "malformed-line", line, f"lists and objects more than {DEEPEST} levels deep")
            return
        try:
            envelope = _decode_envelope(line)
        except msgspec.MsgspecError as error:
            self._mistake(node, "malformed-line", line, str(error))
            return
        if envelope.dest == RUNNER:
            if self.listener is not None:
                self.listener.runner_line(node, envelope.body)
            return
        try:
            header = _decode_header(envelope.body)
        except msgspec.MsgspecError as error:
            is_answer = self._is_client(envelope.dest) and bytes(envelope.body).startswith(b"{")
            self._mistake(node, "malformed-answer" if is_answer else "malformed-line", line, str(error))
            return
        if envelope.src != node:
            self._note_name(node, envelope.src, line)
        if envelope.dest in self._nodes or envelope.dest in self.services:
            if self._members.are_strangers:
                self._note_silence(node)
            self._send(node, envelope, header, line)
        elif envelope.dest == INIT_CLIENT:
            self._members.answered(node, header.type, header.in_reply_to)
            if self.clients is not None:
                self.clients.node_is_back(node)
        elif self._is_client(envelope.dest):
            self._send(node, envelope, header, line)
        else:
            self._mistake(node, "unknown-destination", line, f"there is no node or client {envelope.dest!r}")

    def node_garbled(self, node: str, why: str, line: bytes) -> None:
        """Take what was no whole line of a node's stdout."""
        self._mistake(node, why, line, "the line is incomplete")

    def client_sent(self, client: str, dest: str, body: dict[str, Any]) -> None:
        """Take a client's message."""
        raw = _encode(body)
        line = b'{"src":"%b","dest":"%b","body":%b}' % (client.encode(), dest.encode(), raw)
        header = Header(type=body["type"], msg_id=body.get("msg_id"))
        self._send(client, Envelope(client, dest, msgspec.Raw(raw)), header, line)

    def release(self, released: list[tuple[Message, Delivery]]) -> None:
        """Send what an effect had held on its way."""
        for message, delivery in released:
            self._follow(message, delivery, self._held.pop(message.id), self._runtime.now_ns())

    def home(self, name: str) -> str | None:
        """Return the node on whose side a node or client is."""
        if name in self._nodes:
            return name
        client = self.clients.of(name) if self.clients else None
        return client.home if client else None

    def _note_silence(self, node: str) -> None:
        """Keep the longest time between two messages of one node to others."""
        now_ns = self._runtime.now_ns()
        self.longest_silence_ns = max(self.longest_silence_ns, now_ns - self._wrote_ns.get(node, now_ns))
        self._wrote_ns[node] = now_ns

    def _note_name(self, node: str, name: str, line: bytes) -> None:
        """Record a node that writes under another name: an error if this is unknown, else a remark. It may forward."""
        if self.home(name) is None and name not in self.services:
            self._mistake(node, "unknown-source", line, f"there is no node or client {name!r}")
        elif self._members.are_strangers:
            self._mistake(
                node, "foreign-source", line, f"src is {name}. This is correct only if the node forwards a message"
            )

    def _send(self, process: str, envelope: Envelope, header: Header, line: bytes) -> None:
        self.count += 1
        now_ns = self._runtime.now_ns()
        message = Message(self.count, process, envelope.dest, header.type, len(line))
        if self._is_logged:
            self._log_sent(message, envelope, header, now_ns)
        if self.listener is not None and header.type in self.listener.wanted_types:
            self.listener.saw_message(process, envelope.dest, header.type)
            now_ns = self._runtime.now_ns()  # Its row follows those of the faults that waited for it.
        self._follow(message, self.network.route(message, now_ns), line, now_ns)

    def _log_sent(self, message: Message, envelope: Envelope, header: Header, now_ns: int) -> None:
        row = MessageRow(
            time=now_ns - (self._journal.zero_ns or 0),
            id=message.id,
            fate="sent",
            process=message.process,
            src=envelope.src,
            dest=envelope.dest,
            type=header.type,
            msg_id=header.msg_id,
            in_reply_to=header.in_reply_to,
            body=envelope.body,
        )
        self._journal.message(row)

    def _follow(self, message: Message, delivery: Delivery, line: bytes, now_ns: int) -> None:
        if delivery.held:
            self._held[message.id] = line
            return
        if delivery.dropped:
            self._drop(message, delivery.dropped, list(delivery.faults))
            return
        line = _changed(line, delivery) if delivery.changing else line
        for due_ns in delivery.deliver_at:
            if due_ns <= now_ns:
                self._arrive(message, line, delivery, now_ns)
            else:
                arrive = partial(self._arrive, message, line, delivery)
                self._runtime.call_at(due_ns, arrive, self.network.rank(message, due_ns))

    def _arrive(self, message: Message, line: bytes, delivery: Delivery, now_ns: int | None = None) -> None:
        now_ns = self._runtime.now_ns() if now_ns is None else now_ns
        occurrence = self.network.is_cut(message, now_ns)
        if occurrence is not None:
            self._drop(message, "cut", [occurrence])
            return
        why = self._hand_over(message, line)
        if why:
            self._drop(message, why, list(delivery.faults))
            if (
                why == "dest-dead"
                and self.clients
                and self.clients.of(message.process)
                and len(delivery.deliver_at) == 1
            ):
                self.clients.node_was_dead(message.process, _decode_header(_decode_envelope(line).body).msg_id)
        elif self._is_logged:
            time_ns = now_ns - (self._journal.zero_ns or 0)
            self._journal.message(
                MessageRow(time=time_ns, id=message.id, fate="delivered", faults=list(delivery.faults))
            )

    def _hand_over(self, message: Message, line: bytes) -> str:
        """Hand a line to its receiver; return why this is not possible, or nothing."""
        dest = message.dest
        if dest in self._nodes:
            if not self._members.is_listening(dest):
                return "dest-dead"
            if self._runtime.deliver(dest, line):
                return ""
            self._journal.problem(dest, "inbox-full")
            return "inbox-full"
        if dest in self.services:
            return self._serve(message, line)
        return self._answer(message, line)

    def _answer(self, message: Message, line: bytes) -> str:
        """Hand an answer to a client; returns why it does not take it, or nothing."""
        assert self.clients is not None, "only a run with clients has messages to them"
        node, client = message.process, message.dest
        try:
            envelope = _decode_envelope(line)
            if self.clients.receive(client, bytes(envelope.body)):
                return ""
            if self.clients.has_asked(client, _decode_header(envelope.body).in_reply_to):
                return "late"
            self._mistake(node, NEVER_ASKED, line, f"{client} sent no request with this msg_id")
            return NEVER_ASKED
        except msgspec.MsgspecError as error:
            self._mistake(node, "malformed-answer", line, str(error))
            return "malformed"

    def _serve(self, message: Message, line: bytes) -> str:
        """Let a service answer over the network; return why no answer is sent, or nothing."""
        service, envelope = message.dest, _decode_envelope(line)
        if self.home(envelope.src) is None:
            return "nobody-asked"
        try:
            request = _decode_body(envelope.body)
        except msgspec.MsgspecError as error:
            self._mistake(message.process, "malformed-line", line, str(error))
            return "malformed"
        msg_id = request.get("msg_id")
        reply = self.services[service].answer(envelope.src, request)
        raw = msgspec.Raw(_encode(reply if msg_id is None else reply | {"in_reply_to": msg_id}))
        answer = b'{"src":"%b","dest":"%b","body":%b}' % (service.encode(), envelope.src.encode(), bytes(raw))
        header = Header(type=str(reply["type"]), in_reply_to=msg_id if isinstance(msg_id, int) else None)
        self._send(service, Envelope(service, envelope.src, raw), header, answer)
        return ""

    def _drop(self, message: Message, why: str, faults: list[int]) -> None:
        if not self._is_logged:
            return
        row = MessageRow(time=self._journal.now_ns(), id=message.id, fate="dropped", why=why, faults=faults)
        self._journal.message(row)

    def _is_client(self, name: str) -> bool:
        return self.clients is not None and self.clients.of(name) is not None

    def _mistake(self, node: str, problem: str, line: bytes, why: str) -> None:
        shown = line[:FIRST_LINE_SHOWN].decode("utf-8", "replace")
        self._journal.problem(node, problem, line=shown, why=why)


def _changed(line: bytes, delivery: Delivery) -> bytes:
    """Return a line with the body that faults make of it, and note those that really changed it."""
    envelope = _decode_body(line)
    for effect in delivery.changing:
        assert effect.change is not None, "the network chose those that change messages"
        body = effect.change(dict(envelope["body"]))
        if body != envelope["body"]:
            envelope["body"] = body
            effect.touched += 1
            delivery.faults = (*delivery.faults, effect.occurrence)
    return _encode(envelope)


def _is_too_deep(line: bytes) -> bool:
    """Return whether a line has more than DEEPEST lists and objects inside one another."""
    if line.count(b"[") + line.count(b"{") <= DEEPEST:
        return False
    depth = 0
    for bracket in _BRACKET.finditer(line):
        depth += bool(bracket[1]) - bool(bracket[2])
        if depth > DEEPEST:
            return True
    return False
