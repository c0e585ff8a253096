"""The router of services. It carries only what clients and adapters say to each other."""

from functools import partial

from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import RESET
from chaosctl.runner.application.traffic import Traffic
from chaosctl.runner.cluster.router import DropReason, Envelope, Header, Listener, Router
from chaosctl.runner.workloads.clients import Clients


class AdapterRouter(Router):
    """Also measures how much time the adapter adds to each operation, so that latencies can leave it out."""

    labeller: Traffic | None = None
    """If it is set, it logs the messages of clients as it does those between services, and shows them to the faults."""

    def label_with(self, traffic: Traffic) -> None:
        """Call this before the faults are built, which ask for `has_labels`."""
        self.labeller = traffic
        self.has_labels = True

    def connect(self, clients: Clients, listener: Listener) -> None:
        super().connect(clients, listener)
        if self.labeller is not None:
            self.labeller.observers.append(listener.saw_labelled)

    def new_message_id(self) -> int:
        """Count a message between services, and return its id."""
        self.message_count += 1
        return self.message_count

    def _send(self, sender: str, envelope: Envelope, header: Header, line: bytes) -> None:
        """Route a request or its answer.

        If a fault resets a labelled message, the client learns that at once, as with TCP, and does not wait for its
        timeout.
        """
        if envelope.service_ns is not None:
            self._clients.adapter_answered(envelope.dest, header.in_reply_to, envelope.service_ns)
        if self.labeller is None:
            super()._send(sender, envelope, header, line)
            return

        message = MessageInTransit(self.new_message_id(), sender, envelope.dest, header.type, len(line))
        self.labeller.saw_client_message(message, envelope.body)
        now_ns = self._runtime.now_ns()
        delivery = self.network.route(message, now_ns)
        self._carry_out(message, delivery, line, now_ns)
        if delivery.dropped == RESET:
            if self._is_client(message.dest):
                client, msg_id = message.dest, header.in_reply_to
            else:
                client, msg_id = message.source, header.msg_id
            self._runtime.call_at(now_ns, partial(self._clients.connection_broke, client, msg_id))

    def _deliver(self, message: MessageInTransit, line: bytes) -> DropReason | None:
        if message.dest in self._nodes:
            self._clients.adapter_received(message.source)
        return super()._deliver(message, line)
