"""Sets up the fork server, from which `multiprocessing` copies the workers of a process that cannot be forked.

Only that server imports this module: an import is the one way to run code in it.
"""

import atexit
import os
import shutil
import sys

from chaosctl.search.pool.local import SOCKET_FOLDER_VARIABLE
from chaosctl.search.pool.preload import preload


def _remove_socket_folder() -> None:
    """The server exits after its parent, which cannot remove the folder itself if it is killed."""
    if folder := os.environ.get(SOCKET_FOLDER_VARIABLE):
        shutil.rmtree(folder, ignore_errors=True)


def _on_failure(*_error: object) -> None:
    """Print no traceback if the server cannot fork, as for lack of memory. `Pool` gives a short error with advice."""
    atexit.unregister(_remove_socket_folder)  # The parent needs it for its next server.


atexit.register(_remove_socket_folder)
sys.excepthook = _on_failure
preload()
