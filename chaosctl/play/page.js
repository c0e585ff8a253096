// The page of a game. It asks for frames (server.py), draws them, and sends the player's moves.
// Nodes choose much of the text, so all of it goes into the page through `textContent`.
"use strict";

const POLL_MS = 70;
const MIN_FLIGHT_MS = 150; // A faster message is drawn as if it took this long.
const COLOURS = 5; // None is red, which would look like an error.
const REWIND_S = 0.5;
const LANE = { width: 560, left: 60, height: 26 };

const $ = (id) => document.getElementById(id);
const seconds = (ns) => `${(ns / 1e9).toFixed(3)} s`;
const chosen = new Set(), places = new Map(), colours = new Map(), drawn = new Map();
let setup, frame, picture, frameAtMs = 0;

function add(parent, tag, attributes = {}, text = "") {
  const element = parent.appendChild(document.createElementNS(parent.namespaceURI, tag));
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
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

// What the player does.

async function post(name, body = {}) {
  const { refused } = await (await fetch(name, { method: "POST", body: JSON.stringify(body) })).json();
  showNotice(refused);
  return !refused;
}

async function move(action, nodes = [...chosen], name = $("steps").value) {
  const needsNodes = !["restart", "heal", "end"].includes(action);
  if (needsNodes && !nodes.length) nodes = picture?.nodes.filter((node) => node.is_leader).slice(-1).map((node) => node.name) ?? [];
  if (await post("move", { action, nodes, name })) {
    chosen.clear();
    showNotice();
  }
}

function choose(name) {
  if (!chosen.delete(name)) chosen.add(name);
  showNotice();
  drawNodes();
}

function showNotice(refusal = "") {
  const fallback = setup.has_leader ? " Without a choice, it hits the leader." : "";
  const advice = chosen.size
    ? `Chosen: ${[...chosen].join(", ")}. Now make a move, or choose more nodes.`
    : `Click nodes (or press 1 to 9), and then a move.${fallback} A click on a link cuts it.`;
  $("notice").textContent = refusal || advice;
  $("notice").classList.toggle("is-refusal", Boolean(refusal));
}

function listen() {
  for (const button of document.querySelectorAll("[data-move]")) button.onclick = () => move(button.dataset.move);
  for (const action of ["pause", "step", "undo"]) $(action).onclick = () => post("time", { action });
  $("rewind").onclick = () => post("time", { action: "rewind", value: frame.now_ns / 1e9 - REWIND_S });
  $("speed").onchange = () => post("time", { action: "speed", value: Number($("speed").value) });
  $("finish").onclick = () => post("finish");
  // After a click, the space bar must stop time, and not repeat that move.
  onclick = (event) => event.detail && event.target.closest("button, .node")?.blur();
  for (const select of document.querySelectorAll("select")) select.addEventListener("change", () => select.blur());
  onkeydown = (event) => {
    const isTaken = event.target.closest("select") || (event.key === " " && event.target.closest("button, summary"));
    if (isTaken || event.ctrlKey || event.metaKey || event.altKey || frame?.is_over) return;
    const node = event.key === "Enter" ? event.target.dataset.node : [...places.keys()][event.key - 1];
    const button = [...document.querySelectorAll("[data-key]")].find((each) => each.dataset.key === event.key);
    if (node) choose(node);
    else if (button?.offsetParent) button.click();
    else return;
    event.preventDefault();
  };
}

// The cluster.

function buildCluster() {
  const count = picture.nodes.length, radius = Math.min(32, 400 / count);
  const angles = picture.nodes.map((_, number) => (2 * Math.PI * number) / count);
  const depth = Math.max(1, ...angles.map((angle) => 1 - Math.cos(angle)));
  picture.nodes.forEach(({ name }, number) => {
    const x = 340 + 260 * Math.sin(angles[number]), y = 76 + (290 * (1 - Math.cos(angles[number]))) / depth;
    const side = y < 200 ? -1 : 1; // The words stand outside, where no link runs.
    const node = add($("nodes"), "g", { transform: `translate(${x} ${y})`, "data-node": name, role: "button", tabindex: 0 });
    add(node, "circle", { class: "ring", r: radius + 6 });
    add(node, "circle", { class: "body", r: radius });
    add(node, "text", { class: "name", y: 6 }, name);
    add(node, "text", { class: "status", y: 5 + side * (radius + 16) });
    add(node, "text", { class: "roles", y: 5 + side * (radius + 32) });
    node.onclick = () => choose(name);
    for (const [other, place] of places) {
      const link = add($("links"), "g", { class: "link", "data-from": other, "data-to": name });
      for (const kind of ["grip", ""]) add(link, "line", { class: kind, x1: x, y1: y, x2: place.x, y2: place.y });
      link.onclick = () => move("cut", [other, name]);
    }
    places.set(name, { x, y, node });
  });
}

function drawNodes() {
  for (const { name, roles, status, is_leader, is_in_doubt } of picture.nodes) {
    const { node } = places.get(name);
    const ofMoves = frame.faults.filter(([, , , nodes]) => nodes.includes(name)).map(([, , state]) => state);
    const states = new Set([is_leader && "leader", is_in_doubt && "in-doubt", status !== "running" && status, ...ofMoves].filter(Boolean));
    const words = [...states].map((state) => ({ "in-doubt": "in doubt", armed: "will crash" })[state] ?? state).join(", ");
    node.setAttribute("class", ["node", ...states].join(" "));
    node.setAttribute("aria-pressed", chosen.has(name));
    node.querySelector(".status").textContent = words;
    node.querySelector(".roles").textContent = roles.join(", ");
  }
  const cuts = new Set(picture.cuts.map(String));
  for (const link of $("links").children) link.classList.toggle("is-cut", cuts.has(`${link.dataset.from},${link.dataset.to}`));
}

// Moves the messages between two frames. A lost one is hollow, and gets halfway.
function drawFlights() {
  requestAnimationFrame(drawFlights);
  if (!picture) return;
  const isRunning = !(frame.is_paused || frame.waits_for || frame.is_over);
  const nowNs = frame.now_ns + (isRunning ? Math.min(2 * POLL_MS, performance.now() - frameAtMs) * 1e6 * frame.speed : 0);
  const leastNs = MIN_FLIGHT_MS * 1e6 * frame.speed;
  const flights = picture.flights
    .map(([from, to, type, sentNs, arrivedNs]) => {
      const lengthNs = Math.max(leastNs, arrivedNs === null ? 2e7 : arrivedNs - sentNs);
      return { from, to, type, isLost: arrivedNs === null, share: (nowNs - sentNs) / lengthNs };
    })
    .filter(({ share, isLost }) => share >= 0 && share < (isLost ? 0.5 : 1));
  redraw("flights", flights, (group) => {
    const labelled = new Set(); // One label is enough for a broadcast.
    for (const { from, to, type, isLost, share } of flights) {
      if (!colours.has(type)) colours.set(type, colours.size % COLOURS);
      const start = places.get(from), end = places.get(to), way = 0.14 + 0.72 * share; // From rim to rim.
      const transform = `translate(${start.x + (end.x - start.x) * way} ${start.y + (end.y - start.y) * way})`;
      const flight = add(group, "g", { transform, class: `colour-${colours.get(type)}${isLost ? " is-lost" : ""}` });
      add(flight, "circle", { r: 6 });
      if (!labelled.has(type)) add(flight, "text", { y: from < to ? -10 : 19 }, type);
      labelled.add(type);
    }
  });
  redraw("legend", colours.size, (legend) => {
    if (colours.size) add(legend, "span", {}, "Messages (○ is lost):");
    for (const [type, colour] of colours) add(legend, "span", { class: `colour-${colour}` }, `● ${type}`);
  });
}

// The past.

function drawLanes(svg) {
  const names = [...places.keys()], startNs = Math.max(0, frame.now_ns - setup.span_ns);
  const x = (ns) => LANE.left + ((LANE.width - LANE.left - 4) * Math.max(0, ns - startNs)) / setup.span_ns;
  const bar = (kind, name, left, width, top, height) =>
    add(svg, "rect", { class: kind, x: left, width, y: names.indexOf(name) * LANE.height + top, height });
  const bottom = names.length * LANE.height;
  svg.setAttribute("viewBox", `0 0 ${LANE.width} ${bottom + 16}`);
  names.forEach((name, number) => {
    add(svg, "text", { x: 0, y: number * LANE.height + 15 }, name);
    bar("lane", name, LANE.left, LANE.width - LANE.left, 0, 20);
  });
  for (const [name, kind, fromNs, toNs] of picture.periods) {
    const [top, height] = { leads: [0, 3], cut: [17, 3] }[kind] ?? [3, 14];
    bar(kind, name, x(fromNs), x(toNs) - x(fromNs), top, height);
  }
  for (const [name, timeNs, isServed] of picture.outcomes) {
    if (places.has(name)) bar(isServed ? "served" : "unserved", name, x(timeNs) - 3, 3, ...(isServed ? [6, 8] : [3, 14]));
  }
  add(svg, "rect", { x: x(frame.now_ns), width: 1, y: 0, height: bottom - 6 });
  const stepNs = setup.span_ns / 4;
  for (let ns = Math.ceil(startNs / stepNs) * stepNs; x(ns) < LANE.width - 25; ns += stepNs) {
    add(svg, "text", { x: x(ns), y: bottom + 12 }, `${ns / 1e9} s`);
  }
}

function drawStates(table) {
  const head = add(table, "tr");
  for (const column of ["", ...picture.columns]) add(head, "th", {}, column);
  for (const { name, cells } of picture.nodes) {
    const row = add(table, "tr");
    add(row, "th", {}, name);
    for (const cell of cells) add(row, "td", {}, cell);
  }
}

function drawTimeline(list) {
  for (const [timeNs, text, kind] of [...picture.timeline].reverse()) {
    const line = add(list, "li", { class: kind });
    add(line, "time", {}, seconds(timeNs));
    add(line, "span", {}, text);
  }
}

// The harm, and the end.

function hint() {
  if (setup.has_doubt) return "Try this: choose the transaction manager, and crash it at the next vote. Who then waits for it?";
  if (setup.has_leader) return "Try this: crash the leader. Or choose it and one more node, and split them from the others.";
  return "Try this: isolate a node for a while, and watch whether its clients are served.";
}

function drawForecast(line) {
  line.className = frame.forecast?.verdict ?? "";
  if (frame.forecast) {
    const { end_ns, verdict, why, metrics } = frame.forecast;
    add(line, "b", {}, `If you ${frame.faults.length ? "heal" : "finish"} at ${seconds(end_ns)}: ${verdict.toUpperCase()}. `);
    add(line, "span", {}, why);
    add(line, "small", {}, metrics);
  } else if (frame.has_moves && setup.speeds.length) {
    line.textContent = "Working out the verdict ...";
  } else {
    const when = setup.speeds.length ? "After each move, this line says" : "When you finish, chaosctl says";
    line.textContent = `${hint()} ${when} whether the system has kept its promises. A game lasts at most ${setup.max_length_ns / 1e9} s on its clock.`;
  }
}

function drawResult({ verdict, report, file, command }) {
  $("result").hidden = false;
  $("result").className = verdict;
  $("result-verdict").textContent = verdict;
  $("report").hidden = false;
  $("report").textContent = report;
  $("saved").hidden = !file;
  $("command").textContent = command;
  $("file").textContent = file;
}

function draw() {
  $("clock").textContent = frame.waits_for ? `${frame.waits_for} ...` : seconds(frame.now_ns);
  redraw("pause", frame.is_paused, (button) => (button.textContent = frame.is_paused ? "▶ Run" : "❚❚ Stop time"));
  if (document.activeElement !== $("speed")) $("speed").value = frame.speed;
  document.body.classList.toggle("is-over", frame.is_over);
  $("result").hidden = !frame.is_over;
  redraw("forecast", [frame.forecast, frame.has_moves, frame.faults.length], drawForecast);
  redraw("faults", frame.faults, (list) => {
    for (const [name, words] of frame.faults) add(list, "button", { title: "End this fault" }, `${words} ✕`).onclick = () => move("end", [], name);
  });
  picture = frame.picture ?? picture;
  if (!picture) return;
  if (!places.size) buildCluster();
  drawNodes();
  if (!frame.picture) return;
  const calm = setup.has_doubt ? "no participant waits for a decision" : setup.has_leader ? "at most one node leads" : "";
  $("alarm").hidden = !calm;
  redraw("alarm", picture.alarm, (line) => (line.textContent = picture.alarm || `No alarm: ${calm}.`));
  $("alarm").classList.toggle("is-raised", Boolean(picture.alarm));
  $("states-part").hidden = !picture.columns.length;
  redraw("lanes", [frame.now_ns, picture.periods], drawLanes);
  redraw("states", [picture.columns, picture.nodes.map((node) => node.cells)], drawStates);
  redraw("timeline", picture.timeline, drawTimeline);
}

async function main() {
  setup = await (await fetch("setup")).json();
  document.title = `${setup.name} - chaosctl play`;
  $("system").textContent = setup.name;
  $("summary").textContent = [setup.summary, setup.system, setup.conditions].filter(Boolean).join(" · ");
  $("simulation").hidden = !setup.speeds.length;
  for (const speed of setup.speeds) add($("speed"), "option", { value: speed }, speed < 1 ? `${1 / speed} times slower` : "real time");
  $("arming").hidden = !setup.steps.length;
  for (const step of setup.steps) add($("steps"), "option", { value: step }, step);
  listen();
  showNotice();
  drawFlights();
  while (!frame?.result) {
    try {
      frame = await (await fetch("frame")).json();
      frameAtMs = performance.now();
    } catch {
      $("clock").textContent = "chaosctl does not answer. Look at the terminal.";
      await new Promise((resolve) => setTimeout(resolve, 1000));
      continue;
    }
    draw();
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
  drawResult(frame.result);
  await post("seen");
}

main();
