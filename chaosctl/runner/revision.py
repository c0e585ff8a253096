"""Copies the files of a git revision into a folder, for `chaosctl run --from REVISION`.

The repository is only read. `git worktree` would leave an entry behind if chaosctl is killed, and `git archive` omits
the files marked `export-ignore`. So git fills an index of our own with the revision, and writes the files from there.
"""

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from chaosctl.support.errors import BadInput, NotOnMachine
from chaosctl.support.text import printable, shell_argument

GIT_TIMEOUT_S = 300

SETTINGS = ("core.splitIndex=false", "core.sparseCheckout=false", "core.fsmonitor=false", "core.hooksPath=/dev/null")
"""Otherwise git may write into the repository, leave out files, or start a daemon or a hook."""

SUBMODULE_MODE = "160000"


@dataclass(frozen=True)
class Checkout:
    """A revision's files in `folder`, and how the working tree at `root` differs from them."""

    root: Path
    folder: Path
    commit: str
    head: str
    """The commit on which the working tree is based, or "" on a branch without one."""
    changed_files: list[Path]
    """The files of the working tree that differ from the revision, or that it lacks. Ignored files do not count."""
    uncommitted_files: list[Path]
    """The same for `head`."""


def check_out(revision: str, root: Path, scratch: Path) -> Checkout:
    """Write a revision of the repository at `root` below the empty folder `scratch`. Raises BadInput."""
    git = _Git(root, scratch / "index")
    commit = git.commit_of(revision)
    if not commit:
        raise BadInput(f"--from {printable(revision)}: {_why_unknown(revision, git)}")
    folder = scratch / "old" / root.name  # A build may take the project's name from its folder.
    _export(git, commit, folder)
    head = git.commit_of("HEAD")
    return Checkout(root, folder, commit, head, git.changes_since(commit), git.changes_since(head or commit))


@dataclass(frozen=True)
class _Git:
    """Runs git in the repository at `root`, with `index` in place of the repository's own."""

    root: Path
    index: Path

    def commit_of(self, revision: str) -> str:
        """Return the hash of the commit, or "" if there is none. No revision is taken for an option."""
        arguments = ("--verify", "--quiet", "--end-of-options", f"{revision}^{{commit}}")
        commit = self.run("rev-parse", *arguments, may_fail=True).strip()
        return commit if re.fullmatch("[0-9a-f]+", commit) else ""

    def changes_since(self, commit: str) -> list[Path]:
        self.run("read-tree", commit)
        self.run("update-index", "-q", "--refresh", may_fail=True)  # Only this compares the contents.
        changed = self.run("diff-files", "--name-only", "-z")
        added = self.run("ls-files", "--others", "--exclude-standard", "-z")
        return [self.root / name for name in (changed + added).split("\0") if name]

    def run(self, *arguments: str, may_fail: bool = False) -> str:
        # Without --git-dir, git rejects a checkout that another user owns, which is usual in the container of a CI job.
        command = ["git", "--git-dir", str(self.root / ".git"), "--work-tree", str(self.root)]
        for setting in SETTINGS:
            command += ["-c", setting]
        try:
            process = subprocess.run(
                [*command, *arguments],
                cwd=self.root,
                env=os.environ | {"GIT_INDEX_FILE": str(self.index), "GIT_OPTIONAL_LOCKS": "0"},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=GIT_TIMEOUT_S,
                check=False,
            )
        except FileNotFoundError:
            raise NotOnMachine("--from: needs git. Install it.") from None
        except subprocess.TimeoutExpired:
            raise BadInput(f"--from: `git {arguments[0]}` did not exit within {GIT_TIMEOUT_S} s.") from None
        if process.returncode and not may_fail:
            error = printable(process.stderr.decode(errors="replace").strip())
            raise BadInput(f"--from: `git {arguments[0]}` failed in {self.root}: {error}")
        return os.fsdecode(process.stdout)


def _export(git: _Git, commit: str, folder: Path) -> None:
    """Write the files of a commit, with those of the submodules that the working tree has too."""
    folder.mkdir(parents=True, exist_ok=True)
    git.run("read-tree", commit)
    git.run("checkout-index", "--all", "--force", f"--prefix={folder}/")
    for entry in git.run("ls-files", "--stage", "-z").split("\0"):
        details, _, name = entry.partition("\t")
        if not (details.startswith(SUBMODULE_MODE) and (git.root / name / ".git").exists()):
            continue
        submodule, its_commit = _Git(git.root / name, git.index), details.split()[1]
        if not submodule.commit_of(its_commit):
            fetch = f"git -C {shell_argument(submodule.root)} fetch origin {its_commit}"
            raise BadInput(f"--from: the submodule {name} lacks the commit of the old version. Fetch it: {fetch}")
        _export(submodule, its_commit, folder / name)


def _why_unknown(revision: str, git: _Git) -> str:
    problem = f"the repository {git.root} has no such revision"
    is_shallow = git.run("rev-parse", "--is-shallow-repository").strip() == "true"
    if is_shallow:
        problem += ", and is a shallow clone"

    remote, _, branch = revision.partition("/")
    if remote in git.run("remote").split() and re.fullmatch(r"[\w./-]+", branch):
        # A clone of one branch, as in CI, gets another one only if the command says where to store it.
        refspec = shell_argument(f"refs/heads/{branch}:refs/remotes/{revision}")
        depth = "--depth=1 " if is_shallow else ""
        return f"{problem}. Correct the name, or fetch it: git fetch {depth}{shell_argument(remote)} {refspec}"
    if is_shallow:
        return f"{problem}. Correct the name, or fetch the history: git fetch --unshallow --tags"
    return f"{problem}. Name a commit, a tag, or a branch that `git branch --all` lists. `git fetch` gets newer ones."
