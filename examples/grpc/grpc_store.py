"""A system description: starts store.py, and calls it through grpcio."""

import json
import sys
from pathlib import Path

import grpc

from chaosctl import ErrorCode, Rejected, System, SystemOptions

CHANNEL_OPTIONS = [
    ("grpc.enable_retries", 0),  # A repeated write can happen twice, and the server would get the blame.
    ("grpc.initial_reconnect_backoff_ms", 100),  # The default grows from 1 s to 2 minutes, and counts as downtime.
    ("grpc.max_reconnect_backoff_ms", 100),
    ("grpc.enable_http_proxy", 0),
]


class StoreOptions(SystemOptions, frozen=True):
    database: str = "store.db"


class GrpcStore(System):
    ports = (50051,)
    workloads = ("key-value",)
    is_cluster = False
    shares_client = True  # A channel is thread-safe, and reconnects by itself.
    Options = StoreOptions

    def start(self):
        return [[sys.executable, Path(__file__).with_name("store.py"), self.node.listen(50051), self.options.database]]

    def connect(self):
        return grpc.insecure_channel(self.node.listen(50051), CHANNEL_OPTIONS)

    def is_ready(self, channel):
        self.read(channel, 0)  # A channel connects lazily, so only a call shows that the server is up.
        return True

    def read(self, channel, key):
        return self.call(channel, "Get", key=key)["value"]

    def write(self, channel, key, value):
        self.call(channel, "Put", key=key, value=value)

    def cas(self, channel, key, old, new):
        self.call(channel, "Swap", key=key, old=old, new=new)

    def call(self, channel, method, **request):
        send = channel.unary_unary(f"/Store/{method}")
        try:
            return json.loads(send(json.dumps(request).encode(), timeout=self.timeout))
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.FAILED_PRECONDITION:
                raise Rejected(error.details(), ErrorCode.PRECONDITION_FAILED) from error
            raise  # Indeterminate: even after UNAVAILABLE, the server may have applied the request.
