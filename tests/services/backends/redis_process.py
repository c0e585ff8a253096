"""A real Redis server for tests, which they can kill and start again over its data."""

import subprocess
from contextlib import contextmanager

from chaosctl.runner.data_folders.short_paths import remove_short_path
from chaosctl.services.backends.launch import BackendServer
from tests.services.backends.conftest import need
from tests.waiting import wait_until


class RedisProcess:
    """The server keeps its data and its Unix socket in `folder`."""

    def __init__(self, folder, sync):
        self.folder = folder
        self.process = None
        self._backend = BackendServer("redis", folder, str(folder), {"sync": sync})

    def start(self):
        """Start the server, and wait until it answers."""
        command = self._backend.command()
        self.process = subprocess.Popen(command, cwd=self.folder, stderr=subprocess.DEVNULL)
        wait_until(self._backend.is_serving)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@contextmanager
def running_redis(tmp_path, *, survives_kill):
    """Yield a started server. Its data is in an append-only file if it `survives_kill`, and otherwise in memory."""
    need("redis")
    server = RedisProcess(tmp_path / "data", sync="everysec" if survives_kill else "default")
    try:
        server.start()
        yield server
    finally:
        server.kill()
        remove_short_path(server.folder)
