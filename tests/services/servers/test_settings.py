"""A setting of a server that cannot work is an error at its line."""

import pytest

from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput


def plan_with(folder, kind, *settings):
    """The settings begin in line 7 of the application's file."""
    (folder / "app.toml").write_text(
        f"""name = "app"
workload.scenario = ["true"]
system.services.api = {{ start = ["false", "{{port:80}}"], ready = "http://{{listen:80}}/" }}
[system.services.db]
kind = "{kind}"
[system.services.db.settings]
"""
        + "\n".join(settings)
    )
    (folder / "trials.toml").write_text('name = "trials"\napplication = "app.toml"')
    return load_plan(folder / "trials.toml", seed=1, overrides=(), simulate=False)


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
