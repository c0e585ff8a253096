"""The picture of the cluster: the sides of a partition stand apart, no label covers a node, and keys reach it all."""

from itertools import combinations
from math import dist
from random import Random

import pytest

from chaosctl.support.units import NS_PER_MS
from tests.legibility import screen
from tests.play.player import Page, playing, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

SHOW = """
const [names, cuts, flights] = arguments;
window.fetch = () => new Promise(() => {}); // The page gets no more frames, and keeps this one.
window.draw = () => {};
Object.assign(frame, { is_paused: true, faults: [], now_ns: 1000 });
const nodes = names.map((name) => ({ name, roles: [], status: "running" }));
Object.assign(picture, { nodes, cuts, flights });
drawNodes();
glidesUntilMs = 1;
glide();
drawFlights();
const boxOf = (element) => ["left", "top", "right", "bottom"].map((edge) => element.getBoundingClientRect()[edge]);
return {
  nodes: Object.fromEntries(names.map((name) => [name, boxOf(places.get(name).node.querySelector(".body"))])),
  cards: [...document.querySelectorAll(".card:not([hidden])")].map(boxOf),
  labels: [...document.querySelectorAll("#labels text")].map(boxOf),
  stage: boxOf(document.getElementById("stage")),
};
"""
"""A script that draws a made-up picture, and returns the boxes of what is on the stage."""

TAB, ENTER, ESCAPE = "\ue004", "\ue007", "\ue00c"  # WebDriver's keys.
TYPES = ("vote", "append_entries", "request_pre_vote_reply", "a_message_with_a_very_long_name")


def overlap(one, other):
    return one[0] < other[2] and other[0] < one[2] and one[1] < other[3] and other[1] < one[3]


def hull(boxes):
    lefts, tops, rights, bottoms = zip(*boxes, strict=True)
    return min(lefts), min(tops), max(rights), max(bottoms)


def centre(box):
    return (box[0] + box[2]) / 2, (box[1] + box[3]) / 2


def draw_picture(random, names):
    """Return the sides of a partition, the links that it cuts, and messages anywhere between their nodes."""
    side_count = random.choice([1, 2, 2, 2, 3, len(names)])
    side_of = {name: random.randrange(side_count) for name in names}
    sides = [[name for name in names if side_of[name] == side] for side in set(side_of.values())]
    cuts = [[one, other] for one, other in combinations(names, 2) if side_of[one] != side_of[other]]
    flights = []
    for number in range(8):
        source, dest = random.sample(["", *names], 2)
        sent_ns = random.randint(1, 1000)
        flights.append([number, source, dest, random.choice(TYPES), sent_ns, sent_ns + 1000, False, "{}"])
    return sides, cuts, flights


@pytest.mark.conformance
@pytest.mark.parametrize("width", [390, 640, 1280])
def test_sides_stand_apart_and_nothing_covers_a_node(width, browser):
    with screen(browser, width), playing("raft", "--set", "system.nodes=7") as player:
        Page(browser, player)
        for seed in range(90):
            names = [f"n{number + 1}" for number in range((3, 5, 7)[seed % 3])]
            sides, cuts, flights = draw_picture(Random(seed), names)
            shown = browser.execute_script(SHOW, names, cuts, flights)
            nodes, stage = shown["nodes"], shown["stage"]

            assert shown["labels"], seed
            boxes = [*nodes.values(), *shown["cards"], *shown["labels"]]
            assert not [pair for pair in combinations(boxes, 2) if overlap(*pair)], seed
            assert hull([stage, *nodes.values(), *shown["labels"]]) == tuple(stage), seed
            hulls = [hull([nodes[name] for name in side]) for side in sides]
            assert not [pair for pair in combinations(hulls, 2) if overlap(*pair)], seed
            if len(sides) == 2:
                left, right = sorted(hulls)
                assert right[0] - left[2] > 2 * (nodes["n1"][2] - nodes["n1"][0]), f"{seed}: two nodes fit between them"
    browser.get("about:blank")


@pytest.mark.conformance
def test_a_split_moves_the_sides_apart_and_healing_brings_them_back(browser):
    script = """if (document.querySelector(".is-gliding")) return null;
        return [...document.querySelectorAll(".body")].map((each) => each.getBoundingClientRect())
            .map(({ left, top, right, bottom }) => [left, top, right, bottom])"""

    with playing("split-brain/no-quorum") as player:
        page = Page(browser, player)
        page.speed(0.2)
        before = wait_for(lambda: browser.execute_script(script))
        page.move("split", "n1", "n5")
        wait_for(lambda: len(page.texts("#sides rect")) == 2)
        n1, *majority, n5 = map(centre, wait_for(lambda: browser.execute_script(script)))
        assert dist(n1, n5) < min(dist(one, other) for one in (n1, n5) for other in majority)
        page.move("heal")
        wait_for(lambda: not page.texts("#sides rect"))
        after = wait_for(lambda: browser.execute_script(script))
        assert sorted(range(5), key=lambda node: after[node][:2]) == sorted(range(5), key=lambda node: before[node][:2])
    browser.get("about:blank")


def times_of(player, message_type):
    """Return when the messages of this type are sent. A picture also has those of the near future."""
    return [sent_ns for _, _, _, kind, sent_ns, *_ in player.picture()["flights"] if kind == message_type]


def press(browser, key):
    browser.switch_to.active_element.send_keys(key)


def tab_to(browser, selector):
    """Press Tab until such an element has the focus, and return it."""

    def press_and_look():
        press(browser, TAB)
        return browser.find_elements("css selector", f"{selector}:focus-visible")

    return wait_for(press_and_look)[0]


@pytest.mark.conformance
def test_keys_choose_a_node_and_open_a_message_which_keeps_the_focus_when_it_arrives(browser):
    with playing("paxos") as player:
        page = Page(browser, player)
        page.toggle_time()
        player.post("time", action="speed", value=0.2)
        node = tab_to(browser, '.node[data-node="n1"]')
        for key, is_chosen in [(" ", "true"), (ENTER, "false")]:
            press(browser, key)
            assert node.get_attribute("aria-pressed") == is_chosen
        assert player.frame()["is_paused"], "the space bar has acted only on the node"

        assert not player.post("move", action="send", nodes=["n1"], name="propose", value=7)
        sent_ns = wait_for(lambda: times_of(player, "prepare"))[0]
        page.run_until(lambda: player.frame()["now_ns"] > sent_ns + NS_PER_MS)
        player.post("time", action="stop", value=(sent_ns + NS_PER_MS) / 1e9)
        page.wait_for_text("#clock", f"{(sent_ns + NS_PER_MS) / 1e9:.3f}")
        page.wait_for_text("#labels text", "prepare")
        assert browser.switch_to.active_element == node
        message = tab_to(browser, '.flight[data-type="prepare"]')

        page.run_until(lambda: "prepare (arrived)" in page.texts("#labels text"))
        assert browser.switch_to.active_element == message
        press(browser, ENTER)
        page.wait_for_text("#message-title", "prepare, from n1")
        press(browser, ESCAPE)
        assert browser.switch_to.active_element == message
    browser.get("about:blank")
