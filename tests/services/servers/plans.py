"""Plans a run of an application whose server has settings."""

from chaosctl.runner.planning import load_plan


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
