"""The router of services. It carries only what clients and adapters say to each other.

Services reach each other through sockets. In an application, `Traffic` logs their messages, and gives each a label such
as "COMMIT". This router hands the messages of clients to `Traffic` too, so that a fault can wait for a client's message
just as for a message between services.
"""

from functools import cached_property, partial
from typing import Any

import msgspec

from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import RESET
from chaosctl.runner.cluster.router import ENVELOPE_TEMPLATE, DropReason, Envelope, Listener, Router, RoutingFields
from chaosctl.runner.workloads.clients import Clients
from chaosctl.services.adapter.premises import PRESUMED
from chaosctl.services.deployment.proofs import Proofs
from chaosctl.services.requests.traffic import Traffic


class AdapterRouter(Router):
    """A router that also measures the time that an adapter adds to each operation, so that latencies can omit it."""

    labeller: Traffic | None = None
    """The `Traffic` that labels and logs messages, and shows them to the faults. None if the run has no labels."""

    @cached_property
    def proofs(self) -> Proofs:
        """Confirms the outcomes that adapters can only presume."""
        return Proofs(self._members, self._journal)

    def label_with(self, traffic: Traffic) -> None:
        """Let `traffic` label the messages. Call this before the faults are built, because they read `has_labels`."""
        self.labeller = traffic
        self.has_labels = True

    def connect(self, clients: Clients, listener: Listener) -> None:
        super().connect(clients, listener)
        if self.labeller is not None:
            self.labeller.observers.append(listener.saw_labelled)

    def new_message_id(self) -> int:
        """Count a message between services, and return its id."""
        self._journal.message_count += 1
        return self._journal.message_count

    def send(self, sender: str, envelope: Envelope, header: RoutingFields, line: bytes) -> None:
        """Route a request or its answer.

        If a fault resets a labelled message, the client learns that at once, as with TCP, and does not wait for its
        timeout.
        """
        if envelope.service_ns is not None:
            self.clients.adapter_answered(envelope.dest, header.in_reply_to, envelope.service_ns)
            if header.type == "error" and (reply := self._confirmed_reply(envelope)):
                body = msgspec.json.encode(reply)
                envelope = msgspec.structs.replace(envelope, body=msgspec.Raw(body))
                header = msgspec.structs.replace(header, type=reply["type"])
                line = ENVELOPE_TEMPLATE % (envelope.src.encode(), envelope.dest.encode(), body)
        if self.labeller is None:
            super().send(sender, envelope, header, line)
            return

        message = MessageInTransit(self.new_message_id(), sender, envelope.dest, header.type, len(line))
        self.labeller.saw_client_message(message, envelope.body)
        now_ns = self.runtime.now_ns()
        delivery = self.network.route(message, now_ns)
        self.carry_out(message, delivery, line, now_ns)
        if delivery.dropped == RESET:
            if self.is_client(message.dest):
                client, msg_id = message.dest, header.in_reply_to
            else:
                client, msg_id = message.source, header.msg_id
            self.runtime.call_at(now_ns, partial(self.clients.connection_broke, client, msg_id))

    def _confirmed_reply(self, envelope: Envelope) -> dict[str, Any] | None:
        """Return what to send in place of an error that has a presumed outcome, or None for any other error."""
        reply = msgspec.json.decode(envelope.body)
        if PRESUMED not in reply:
            return None
        client = self.clients.find_client(envelope.dest)
        sent_ns = client.pending.sent_ns if client and client.pending else 0  # Or the reply is late, and is dropped.
        return self.proofs.resolve(reply, sent_ns)

    def deliver(self, message: MessageInTransit, line: bytes) -> DropReason | None:
        if message.dest in self.nodes:
            self.clients.adapter_received(message.source)
        return super().deliver(message, line)
