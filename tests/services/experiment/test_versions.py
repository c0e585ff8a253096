"""`--from`, `release.prepare`, and the evidence that two versions are the same code. No service is started."""

import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.runner.planning import load_plan, load_plans
from chaosctl.runner.workspace import Workspace
from chaosctl.support.errors import BadInput
from tests.services.experiment.service_files import service_file

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

FILE = Path("shop/chaos/release.toml")
SAME_CODE = "both versions would be the same code"


def git(*arguments, folder="shop"):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    return subprocess.check_output(["git", "-C", folder, *identity, *arguments], text=True).strip()


def write(text_by_path):
    for path, text in text_by_path.items():
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_text(text)


def write_experiment(release="", start='"sh", "serve.sh"', keys=""):
    text = service_file(duration="", start=f'{start}, "{{listen:8080}}"')
    text = text.replace("\nstart =", f'\nfolder = "../api"\n{keys}\nstart =', 1)
    write({FILE: f"{text}\n[release]\n{release}"})


def files_of(folder):
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


@pytest.fixture
def scratch(tmp_path, monkeypatch):
    """The folder of temporary files."""
    (tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    return tmp_path / "scratch"


@pytest.fixture
def shop():
    """A repository with one commit, and an uncommitted version 2."""
    write({"shop/api/serve.sh": "# 1", "shop/api/src/orders/__init__.py": "# 1", "shop/api/main.py": "import orders"})
    write({"shop/.gitattributes": "* export-ignore"})
    git("init", "-q", "-b", "main")
    git("add", ".")
    git("commit", "-qm", "1")
    write({"shop/api/serve.sh": "# 2", "shop/api/src/orders/__init__.py": "# 2"})
    write_experiment()


def plan(workspace, file=FILE):
    return load_plan(file, seed=1, overrides=[], simulate=False, workspace=workspace)


def error_of(revision, file=FILE):
    with closing(Workspace(revision)) as workspace, pytest.raises(BadInput) as raised:
        plan(workspace, file)
    return str(raised.value)


@pytest.mark.usefixtures("shop")
def test_the_old_version_is_the_revision_and_the_repository_stays_as_it_was(scratch):
    git("add", "api/src")
    write({"plain.toml": service_file(start='"sh", "shop/api/serve.sh", "{listen:8080}"')})
    before = files_of("shop")
    with closing(Workspace("main")) as workspace:
        first, plain = load_plans([str(FILE), "plain.toml"], seed=1, overrides=[], simulate=False, workspace=workspace)
        for experiment in (first.experiment, first.with_override("workload.rate=5").experiment):
            assert Path(experiment.system.services["service"].start[1]).read_text() == "# 1"
            assert Path(experiment.release.start[1]).read_text() == "# 2"
    revisions = first.experiment.generated.revisions
    assert revisions.old_commit == revisions.new_commit == git("rev-parse", "HEAD")
    assert revisions.has_uncommitted_changes
    assert plain.experiment.generated.revisions is None
    assert files_of("shop") == before
    assert list(scratch.iterdir()) == []


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("revision", ["mian", "--output=written", "^main"])
def test_an_unknown_revision_stays_text(revision):
    before = files_of(".")
    assert "no such revision" in error_of(revision)
    assert files_of(".") == before


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("revision", ["origin/main", "HEAD~1"])
def test_the_advice_for_a_shallow_clone_works(revision):
    git("checkout", "-qb", "feature")
    git("add", ".")
    git("commit", "-qm", "2")
    origin = Path("shop").rename("origin").absolute()
    git("clone", "-q", "--depth=1", origin.as_uri(), "shop", folder=".")
    git(*error_of(revision).rpartition(": git ")[2].split())
    with closing(Workspace(revision)) as workspace:
        assert not plan(workspace).experiment.generated.revisions.has_uncommitted_changes


@pytest.mark.usefixtures("shop")
def test_prepare_builds_each_version_once_before_its_program_is_looked_for(tmp_path):
    build = f"cat serve.sh >> {tmp_path}/built; echo '#!/bin/sh' > server; chmod +x server"
    write_experiment(f'prepare = ["sh", "-c", "{build}"]', start='"./server"')
    assert CliRunner().invoke(app, ["validate", str(FILE)]).exit_code == 0
    with closing(Workspace("main")) as workspace:
        plan(workspace).with_override("workload.rate=5")
    assert (tmp_path / "built").read_text() == "# 1# 2"


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ('prepare = ["sh", "-c", "echo $((6 * 7)) >&2; exit 3"]', ["status 3", "42"]),
        ('prepare = ["sleep", "600"]\nprepare_timeout = "10ms"', ["0.01 s", "prepare_timeout"]),
        ('prepare = ["./build"]', ["cannot start"]),
    ],
)
def test_a_failed_prepare_names_its_version_and_its_cause(keys, words):
    write_experiment(keys)
    error = error_of("main")
    assert [word for word in ("release.toml:", "old version", *words) if word not in error] == []


@pytest.mark.usefixtures("shop")
def test_ctrl_c_during_prepare_leaves_no_checkout(scratch):
    write_experiment(f'prepare = ["sh", "-c", "sleep 0.1; kill -INT {os.getpid()}; sleep 600"]')
    assert CliRunner().invoke(app, ["run", str(FILE), "--from", "main"]).exit_code == 130
    assert list(scratch.iterdir()) == []


def test_from_without_any_release_is_an_error():
    result = CliRunner().invoke(app, ["run", "raft-election/leader-crash", "--simulate", "--from", "main"])
    assert isinstance(result.exception, BadInput)
    assert "[release]" in str(result.exception)


@pytest.mark.usefixtures("shop")
def test_a_migration_alone_stops_if_from_is_forgotten():
    write_experiment('migrate = ["true"]')
    assert SAME_CODE in error_of(None)


@pytest.mark.usefixtures("shop")
def test_a_release_in_which_nothing_differs_stops():
    assert SAME_CODE in error_of(None)
    git("checkout", "-q", ".")
    write({"shop/results/release/1/run.json": "{}", "shop/api/__pycache__/main.pyc": ""})
    Path("shop/results/release/latest").symlink_to("1")
    assert SAME_CODE in error_of("main")

    write({f"shop/copy/{path.relative_to('shop/api')}": data.decode() for path, data in files_of("shop/api").items()})
    write_experiment('folder = "../copy"')
    assert SAME_CODE in error_of(None)


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("start", ['"sh", "API/serve.sh"', '"sh", "-c", "exec sh API/serve.sh"'])
@pytest.mark.parametrize("revision", ["main", None])
def test_an_absolute_path_into_one_version_stops(start, revision):
    write({"shop/v2/serve.sh": "# 3"})
    write_experiment("" if revision else 'folder = "../v2"', start.replace("API", str(Path("shop/api").resolve())))
    assert SAME_CODE in error_of(revision)


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize("start", ['"./server"', '"sh", "server.sh"'])
def test_the_old_version_does_not_borrow_a_program_that_it_lacks(start):
    write({"shop/api/server": "#!/bin/sh", "shop/api/server.sh": ""})
    Path("shop/api/server").chmod(0o755)
    write_experiment(start=start)
    assert SAME_CODE in error_of("main", FILE.rename("shop/api/release.toml"))


@pytest.mark.conformance
@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize(
    ("start", "installed"),
    [
        ('"PYTHON", "main.py"', "shop/api/src"),
        ('"PYTHON", "-m", "orders"', "site-packages"),
        ('"COMMAND"', "shop/api/src"),
    ],
)
def test_a_package_that_both_import_from_one_place_stops_until_each_has_its_own(start, installed, monkeypatch):
    write({"site-packages/orders/__init__.py": "# 2", "bin/orders": f"#!{sys.executable}\nfrom orders import main"})
    Path("bin/orders").chmod(0o755)
    monkeypatch.setenv("PYTHONPATH", str(Path(installed).resolve()))  # An editable install adds such a path too.
    start = start.replace("PYTHON", sys.executable).replace("COMMAND", str(Path("bin/orders").resolve()))
    write_experiment(start=start)
    assert 'imports "orders"' in error_of("main")

    write_experiment(start=start, keys='environment.PYTHONPATH = "src"')
    with closing(Workspace("main")) as workspace:
        assert plan(workspace).experiment.generated.revisions
