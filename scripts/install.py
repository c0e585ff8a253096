"""Install packages into a virtual environment that need not have pip. The Makefile calls this.

    python3 scripts/install.py .venv -e '.[dev]'

uv installs several times faster than pip, so pip only fetches uv. But uv does not read pip's configuration, where a
company may have set its own index. So we hand the usual settings over, and let pip do the work if uv still fails.
"""

import ast
import os
import signal
import subprocess
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

LOCK = Path(__file__).resolve().parents[1] / "requirements-dev.txt"

UV_VARIABLES = {
    "index-url": "UV_DEFAULT_INDEX",
    "no-index": "UV_OFFLINE",
    "trusted-host": "UV_INSECURE_HOST",
    "cert": "SSL_CERT_FILE",
    "client-cert": "SSL_CLIENT_CERT",
    "proxy": "ALL_PROXY",
}
"""For each setting of pip, the environment variable that tells uv the same."""

PIP_SECTIONS = ("global", "install", ":env:")
"""Where a setting of `pip install` can come from. A later one wins."""


def install(folder: Path, requirements: list[str]) -> bool:
    """Install the locked versions of these requirements, and pip for the user. Return whether that succeeded."""
    python, uv = str(folder / "bin" / "python"), folder / "bin" / "uv"
    pip = _pip_command(python)

    # A relative path, because uv splits this argument at spaces.
    locked = ["--constraint", os.path.relpath(LOCK)]
    pip_install = ["install", "-qq", "--disable-pip-version-check", "--no-compile", *locked]
    if uv.exists() or _try_silently([*pip, *pip_install, "--only-binary=uv", "uv"], {}):
        settings = subprocess.run([*pip, "config", "list"], capture_output=True, text=True, check=False).stdout
        uv_install = [str(uv), "pip", "install", "--python", python, *locked]
        if _try_silently([*uv_install, "pip", *requirements], uv_environment(settings)):
            return True

    print("uv could not install the packages, so pip takes over, which is slower ...", flush=True)
    return subprocess.call([*pip, *pip_install, "pip", *requirements]) == 0


def uv_environment(pip_settings: str) -> dict[str, str]:
    """Return the variables that lead uv to pip's index, given the output of `pip config list`."""
    quoted_values = {}
    for line in pip_settings.splitlines():
        key, _, quoted = line.partition("=")
        quoted_values[key] = quoted

    environment = {}
    for section in PIP_SECTIONS:
        for setting, variable in UV_VARIABLES.items():
            if f"{section}.{setting}" in quoted_values:
                environment[variable] = ast.literal_eval(quoted_values[f"{section}.{setting}"])
    return environment


def _pip_command(python: str) -> list[str]:
    """Return the command of a pip that installs for another interpreter, which has none yet."""
    if find_spec("pip"):
        return [sys.executable, "-m", "pip", "--python", python]

    # Python keeps a wheel of pip for new environments, and a wheel runs without being installed.
    bundled = Path(sysconfig.get_path("stdlib"), "ensurepip", "_bundled")
    for folder in (sysconfig.get_config_var("WHEEL_PKG_DIR") or bundled, bundled):
        for wheel in Path(folder).glob("pip-*.whl"):
            return [sys.executable, str(wheel / "pip"), "--python", python]
    sys.exit("This Python comes without pip. On Debian and Ubuntu: apt install python3-venv")


def _try_silently(command: list[str], variables: dict[str, str]) -> bool:
    environment = os.environ | variables
    done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    return done.returncode == 0


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C ends this script without a traceback.
    sys.exit(0 if install(Path(sys.argv[1]), sys.argv[2:]) else 1)
