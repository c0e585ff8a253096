"""No damage to what a trial has left passes in silence. `pytest -s` prints how the damages ended.

The store of a correct shop is damaged after the request of a real trial. chaosctl reads and judges it, and the damage
is undone for the next. Only a cell that varies, a time or the order within an array may pass, and only if
"Not compared" lists it.
"""

import random
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio
from msgspec.structs import replace

from chaosctl import api
from chaosctl.applications.execution.follow_up.late_work import LateWork
from chaosctl.applications.oracle.judge import judge_trial
from chaosctl.applications.oracle.verdict.write_coverage import WriteCoverage
from chaosctl.services.servers.system import load_system
from tests.applications.execution import shop_of_all_types as shop
from tests.applications.execution.damages import Keys, Tables
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.timeout(900)]

SAMPLE_SIZE = 350
"""Per store. Some change nothing, and do not count. After a change to the rules, try all with 1200."""
CONTROL_EVERY = 20


def write_experiment(kind, tunnel):
    (port,) = load_system(kind).ports
    text = f"""name = "shop"
settle = "1s"
expect.matters = ["*"]
workload.scenario = ["curl", "-sfX", "POST", "{{url}}/open/{{id}}", "{{url}}/buy/{{id}}"]
[system]
environment = {{ KIND = "{kind}", ADDRESS = "{{db:{port}}}", TUNNEL = "{tunnel}" }}
[system.services]
db = {{ kind = "{kind}" }}
migrate = {{ start = [PROGRAM, "migrate"], once = true }}
api = {{ start = [PROGRAM, "api", "{{port:80}}"], ready = "http://{{listen:80}}/" }}
"""
    trial = f"""name = "damages"
application = "shop.toml"
[[trials]]
request = "POST /buy/*"
kind = "reset"
when = {{ from = "api", to = "db", message = "{"EXISTS hold:*" if kind == "redis" else "INSERT orders"}" }}
"""
    Path("shop.toml").write_text(with_program(shop.__file__, text))
    Path("damages.toml").write_text(trial)


def judge_now(wait):
    """Read the store of the trial that is about to wait for late work, and judge it."""
    observation = trio.from_thread.run(wait.attempts.read)
    return judge_trial(replace(wait.trial, observation=observation), wait.harness.reference)


def ending_of(damage, wait):
    judgement = judge_now(wait)
    if symptom := judgement.symptom:
        assert symptom.is_question or not symptom.doubt, symptom
        return "question" if symptom.is_question else "failure"
    coverage = WriteCoverage([])
    coverage.add(wait.harness.reference, ["POST /open/*", "POST /buy/*"], [judgement.trial])
    listed = {name.removesuffix(".value") for names in coverage.not_compared().values() for name in names}
    if damage.varying.removesuffix(".value") in listed:
        return "listed"
    return "silent"


def try_damages(kind, tunnel, wait, endings):
    with closing(shop.connect(kind, f"{tunnel}:1")) as db:
        store = (Keys if kind == "redis" else Tables)(db, kind, wait.trial.injection.key)
        damages = list(store.damages())
        random.Random(1).shuffle(damages)
        tried = {(place, store.content(place)) for place in {damage.place for damage in damages}}
        for number, damage in enumerate(damages[:SAMPLE_SIZE]):
            if number % CONTROL_EVERY == 0:
                assert judge_now(wait).symptom is None, "the store passes without a damage"
            trio.from_thread.run_sync(wait.harness.client.forget_messages)  # Ours would slow each reading down.
            store.run(damage.commands)
            if (state := (damage.place, store.content(damage.place))) not in tried:
                tried.add(state)
                endings[ending_of(damage, wait)].append(str(damage.commands).replace(wait.trial.injection.key, "OWN"))
            store.repair(damage.place)


@pytest.mark.conformance
@pytest.mark.parametrize("kind", ["postgresql", "redis", "mariadb"])
def test_each_damage_is_a_failure_or_a_question_or_a_listed_cell_that_varies(kind, monkeypatch):
    require(kind)
    endings, run = defaultdict(list), LateWork.run

    async def damage_and_wait(wait, *arguments):
        assert not wait.trial.not_injected_reason
        await trio.to_thread.run_sync(try_damages, kind, tunnel, wait, endings)  # This thread runs the proxy.
        return await run(wait, *arguments)

    monkeypatch.setattr(LateWork, "run", damage_and_wait)
    with TemporaryDirectory() as tunnel:  # The path of a socket must be short.
        write_experiment(kind, tunnel)
        result = api.run("damages.toml")
    total = sum(map(len, endings.values()))
    shares = (f"{len(each)} {name} ({len(each) / total:.1%})" for name, each in sorted(endings.items()))
    print(f"{kind}: {total} damages: {', '.join(shares)}", *sorted(endings.get("silent", [])), sep="\n")
    assert len(endings["silent"]) == 0
    assert total >= 200
    assert result.verdict == "pass", result
