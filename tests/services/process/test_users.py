"""A server that runs under its own account reaches its data below a private folder, and gets no other privilege."""

import os
import subprocess

import pytest

from chaosctl.services.process.users import current_user, run_as
from chaosctl.support.capabilities import Capability, root_lacks

pytestmark = [
    pytest.mark.linux,
    pytest.mark.processes,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch accounts"),
]


@pytest.mark.parametrize(("question", "is_granted"), [("-readable", True), ("-writable", False)])
@pytest.mark.skipif(root_lacks(Capability.DAC_READ_SEARCH), reason="root lacks DAC_READ_SEARCH")
def test_a_server_may_read_below_a_private_folder_but_not_write(tmp_path, question, is_granted):
    """`find -readable` and `-writable` ask with access(2), as Galera does."""
    tmp_path.chmod(0o700)
    state = tmp_path / "state"
    state.touch()
    found = subprocess.check_output([*run_as("no-such-account"), "find", state, question], cwd="/")
    assert bool(found) == is_granted


def test_servers_admit_root_although_su_has_kept_the_name_of_another_user(monkeypatch):
    monkeypatch.setenv("LOGNAME", "alice")
    assert current_user() == "root"
