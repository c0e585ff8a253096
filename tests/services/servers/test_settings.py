"""A setting of a server that cannot work is an error at its line."""

import pytest

from chaosctl.support.errors import BadInput
from tests.services.servers.plans import plan_with


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("setting", "problem"),
    [
        ("port = 1", "is set by chaosctl"),
        ('transaction-isolation = "SERIALIZABLE"', "Use options.isolation"),
        ('"--ansi" = true', "bare name"),
        ("a.b = 1", "in quotes"),
        ('a = "1\\n2"', "one line"),
    ],
)
def test_a_setting_that_cannot_work_needs_no_server_to_say_so(tmp_path, setting, problem):
    with pytest.raises(BadInput, match=f"app.toml:7:.*{problem}"):
        plan_with(tmp_path, "mariadb", setting)
