"""Install a released program that has a bug, and let chaosctl search for it. `make bug NAME=zodb` calls this.

The bugs are those of examples/findings/findings.toml. Unlike `make findings`, this runs one search and no control,
shows chaosctl's own screen, and writes only below .venv and results, which git ignores. Finding the bug is a success.
"""

import signal
import sys

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # The imports take a second, in which Ctrl-C would print a traceback.

import json
import os
import shutil
import subprocess

from write_application_findings import FOLDER, Finding, descriptions, findings, install_folder, run_to_its_end
from write_findings import ROOT

from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.support.errors import ExitCode

CHAOSCTL = [sys.executable, "-m", "chaosctl"]


def main(name: str = "") -> None:
    finding = _finding_called(name)
    if not shutil.which(finding.installer):
        sys.exit(f"{name} needs {finding.installer}, which is not in the PATH. Install it, and try again.")
    environment = finding.install(finding.packages)

    arguments = [*finding.command, os.path.relpath(FOLDER / name / f"{name}.toml", ROOT)]
    print(f"$ chaosctl {' '.join(arguments)}", flush=True)
    exit_code = run_to_its_end([*CHAOSCTL, *arguments], cwd=ROOT, env=environment)
    if exit_code not in (ExitCode.PASSED, ExitCode.REGRESSED, ExitCode.UNKNOWN):
        sys.exit(exit_code)  # chaosctl has said why.
    if exit_code != ExitCode.REGRESSED or not _has_shown(name, finding):
        sys.exit(f"\nThis search did not show the known bug of {finding.packages[0]}. Try again on an idle machine.")

    print(f"\nThat is the known bug of {finding.packages[0]}, so the search has succeeded.")
    print(f"Its upstream report is {finding.source}" if finding.source else "Nobody upstream has confirmed it.")
    print(f"The commands above need that version, so first run:\n  {_export_command(finding)}")


def _finding_called(name: str) -> Finding:
    known = findings()
    if name in known:
        return known[name]
    problem = unknown_name_text("bug", name, list(known)) if name else "name a bug, as in `make bug NAME=zodb`."
    sys.exit(f"NAME: {problem}\nThe bugs are: {', '.join(sorted(known))}.")


def _export_command(finding: Finding) -> str:
    """Return the shell command after which `chaosctl` runs the installed version."""
    prefix = os.path.relpath(install_folder(finding.packages), ROOT)
    if finding.npm:
        command = f'export PATH="$PWD/.venv/bin:$PATH" NODE_PATH="$PWD/{prefix}/node_modules"'
    else:
        command = f'export PATH="$PWD/{prefix}/bin:$PWD/.venv/bin:$PATH"'
    if finding.upgrade_from:
        old_prefix = os.path.relpath(install_folder(finding.upgrade_from), ROOT)
        command += f' OLD_VERSION="$PWD/{old_prefix}"'
    return command


def _has_shown(name: str, finding: Finding) -> bool:
    """Return whether the search that has just failed did so because of this bug, and not for another reason."""
    report = subprocess.run([*CHAOSCTL, "report", "--json", name], cwd=ROOT, capture_output=True, check=True)
    return any(descriptions(finding, json.loads(report.stdout)))


if __name__ == "__main__":
    main(*sys.argv[1:])
