// The page of a game. It asks for frames (server.py), and has the other scripts draw them:
// cluster.js the nodes, data.js what they hold, flights.js their messages, past.js the timeline,
// verdict.js how the game turns out, and designs.js the other designs.
// controls.js sends the player's moves, with keys.js, focus.js and undo.js.
// reload.js restores the page.
// Nodes choose much of the text, so all of it goes into the page through `textContent`.
"use strict";

const POLL_MS = 70;
const RETRY_MS = 1000;
const COLOURS = 4; // Of terms: see report.css.

const $ = (id) => document.getElementById(id);
const seconds = (ns) => `${(ns / 1e9).toFixed(3)} s`;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const canMove = () => !frame.is_over && !frame.comparison;
const drawn = new Map();
let setup, frame, picture, frameAskedMs = 0, frameAtMs = 0, isMet = false;

function set(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
}

function add(parent, tag, attributes = {}, text = "") {
  const element = parent.appendChild(document.createElementNS(parent.namespaceURI, tag));
  set(element, attributes);
  element.textContent = text;
  return element;
}

// Fills an element again only if its data has changed, because a new button would swallow a click.
function redraw(id, data, fill) {
  const key = JSON.stringify(data);
  if (drawn.get(id) === key) return;
  drawn.set(id, key);
  $(id).replaceChildren();
  fill($(id));
}

function draw() {
  $("clock").textContent = frame.waits_for ? `${frame.waits_for} ...` : seconds(frame.now_ns);
  redraw("pause", frame.is_paused, (button) => (button.textContent = frame.is_paused ? "▶ Run" : "❚❚ Stop time"));
  if (document.activeElement !== $("speed")) $("speed").value = frame.speed;
  if (frame.is_over) drawEnd();
  redraw("forecast", [frame.forecast, frame.has_moves, frame.faults.length], drawForecast);
  redraw("faults", [frame.faults, canMove()], drawFaults);
  $("summary").title = $("summary").textContent = (frame.comparison?.shows_remedy ? [] : [setup.summary, setup.system, frame.conditions]).filter(Boolean).join(" · ");
  if (frame.card && !frame.comparison?.shows_remedy) [, , isMet] = frame.card;
  const isCure = Boolean(frame.comparison?.shows_remedy);
  $("challenge").classList.toggle("is-met", isMet || isCure);
  if (isCure) $("goal").textContent = `The same moves ${frame.comparison.remedy}`;
  else if (setup.challenge) $("goal").textContent = `${isMet ? "✓ Challenge met" : "Challenge"}: ${setup.challenge.goal}`;
  drawRemedies();
  drawClient();
  showNotice();
  picture = frame.picture ?? picture;
  if (!picture) return;
  if (!places.size) buildCluster();
  drawNodes();
  if (!frame.picture) return;
  redraw("alarm", picture.alarm, (line) => (line.textContent = picture.alarm));
  $("alarm").classList.toggle("is-raised", Boolean(picture.alarm));
  drawData();
  redraw("lanes", [frame.now_ns, picture.periods, picture.outcomes], drawLanes);
  redraw("timeline", picture.timeline, drawTimeline);
}

function drawFaults(list) {
  for (const [name, words] of frame.faults) {
    if (canMove()) add(list, "button", { title: "Heal this fault" }, `${words} ✕`).onclick = () => move("end", [], name);
    else add(list, "span", {}, words);
  }
}

// Waits for the next frame, for as long as it takes.
async function fetchFrame() {
  const before = frame;
  frameAskedMs = performance.now();
  while (frame === before) {
    try {
      frame = await (await fetch("frame")).json();
    } catch {
      $("clock").textContent = "No response: see the terminal";
      await sleep(RETRY_MS);
    }
  }
  frameAtMs = performance.now();
}

async function main() {
  setup = await (await fetch("setup")).json();
  document.title = `${setup.name} - chaosctl play`;
  $("system").textContent = setup.name;
  $("challenge").hidden = !setup.challenge;
  $("hint").textContent = setup.challenge?.hint;
  $("operating").hidden = !setup.commands.length;
  for (const name of setup.commands) add($("commands"), "option", { value: name }, name);
  document.querySelector('[data-move="drop-next"]').hidden = !setup.speeds.length;
  $("playback").hidden = $("simulation").hidden = !setup.speeds.length;
  for (const speed of setup.speeds) add($("speed"), "option", { value: speed }, speed < 1 ? `${1 / speed} times slower` : "real time");
  $("arming").hidden = !setup.steps.length;
  for (const step of setup.steps) add($("steps"), "option", { value: step }, step.replace(/^message /, ""));
  foldMoves();
  await fetchFrame();
  drawClient();
  const isReloadOfResult = Boolean(frame.result);
  await restoreView();
  listen();
  drawFlights();
  cachePage();
  while (true) {
    draw();
    keepFocus();
    if (frame.result) break;
    await sleep(POLL_MS);
    await fetchFrame();
  }
  await cacheLastFrame();
  drawResult(frame.result);
  if (!isReloadOfResult) await post("seen");
}

main();
