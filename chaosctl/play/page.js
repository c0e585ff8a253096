// The page of a game. It asks for frames (server.py), draws them, and sends the player's moves. data.js draws the data.
// stage.js says where things stand.
// Nodes choose much of the text, so all of it goes into the page through `textContent`.
"use strict";

const POLL_MS = 70;
const MIN_FLIGHT_MS = 150; // A faster message is drawn as if it took this long.
const GLIDE_MS = 300; // How long nodes take to reach their new spots.
const REWIND_S = 0.5;
const LANE = { width: 330, left: 36, height: 19 };
const CLIENTS = { x: STAGE.width / 2, y: 130 };
const COLOURS = 4; // Of terms: see report.css.

const $ = (id) => document.getElementById(id);
const seconds = (ns) => `${(ns / 1e9).toFixed(3)} s`;
const chosen = new Set(), places = new Map(), drawn = new Map();
let setup, frame, picture, frameAtMs = 0, shownNs = 0, typedKey = "", isMet = false, radius = STAGE.radius, glidesUntilMs = 0;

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

// What the player does.

async function post(name, body = {}) {
  const { refused } = await (await fetch(name, { method: "POST", body: JSON.stringify(body) })).json();
  showNotice(refused);
  return !refused;
}

async function move(action, nodes = [...chosen], name = "", value = null) {
  const needsNodes = !["restart", "heal", "end", "drop", "drop-next", "operate", "load-off"].includes(action);
  if (needsNodes && !nodes.length) nodes = picture?.nodes.filter((node) => node.is_leader).slice(-1).map((node) => node.name) ?? [];
  if (!(await post("move", { action, nodes, name, value }))) return false;
  chosen.clear();
  showNotice();
  return true;
}

// Shows an input for each part of an operation's value. The load keeps using up the examples, so they change under the player's hand.
function drawValue() {
  const name = $("operations").value, example = frame.examples[name] ?? null;
  const parts = example === null ? [] : typeof example === "object" ? Object.entries(example) : [["", example]];
  const labels = Array.isArray(example) && parts.length === 2 ? ["key", "value"] : parts.map(([name]) => name);
  redraw("value", [name, labels], (span) => {
    span.dataset.name = name;
    for (const label of labels) add(add(span, "label", {}, label), "input", { "aria-label": label || "value" });
  });
  const inputs = [...$("value").querySelectorAll("input")];
  if (inputs.some((each) => each === document.activeElement || each.value !== each.defaultValue)) return;
  parts.forEach(([, value], number) => {
    const text = labels[number] === "key" && typedKey ? typedKey : typeof value === "string" ? value : JSON.stringify(value);
    Object.assign(inputs[number], { defaultValue: text, size: Math.max(2, text.length) });
  });
}

function typedValue() {
  const example = frame.examples[$("operations").value];
  const values = [...$("value").querySelectorAll("input")].map(({ value }) => {
    try {
      return JSON.parse(value);
    } catch {
      return value;
    }
  });
  if (Array.isArray(example)) return values;
  return example && typeof example === "object" ? Object.fromEntries(Object.keys(example).map((key, at) => [key, values[at]])) : values[0];
}

function showMessage({ id, from, to, type, content, isLost, arrivedNs }) {
  if (setup.speeds.length) post("time", { action: "stop", value: Math.min(shownNs, (arrivedNs ?? Infinity) - 1e5) / 1e9 });
  $("message").hidden = false;
  $("message-title").textContent = `${type}, from ${from || "a client"} to ${to || "a client"}${isLost ? ": dropped" : ""}`;
  $("content").textContent = content.replaceAll(',"', ', "');
  $("drop").hidden = isLost || !setup.speeds.length;
  $("drop").onclick = () => move("drop", [], "", id);
}

function choose(name) {
  if (!chosen.delete(name)) chosen.add(name);
  showNotice();
  drawNodes();
}

function showNotice(refusal = "") {
  const fallback = setup.has_leader ? " The default target is the leader." : "";
  const advice = chosen.size
    ? `Chosen: ${[...chosen].join(", ")}. Now make a move, or choose more nodes.`
    : `Click nodes, and then a move.${fallback} Click a link to cut it, or a message to read it.`;
  $("notice").textContent = refusal || advice;
  $("notice").classList.toggle("is-refusal", Boolean(refusal));
}

function listen() {
  for (const button of document.querySelectorAll("[data-move]")) {
    button.onclick = () => move(button.dataset.move, undefined, $(button.dataset.name)?.value);
  }
  for (const action of ["pause", "step", "undo", "reset"]) $(action).onclick = () => post("time", { action });
  $("send").onclick = async () => {
    if (!(await move("send", undefined, $("operations").value, typedValue()))) return;
    typedKey = $("value").querySelector('[aria-label="key"]')?.value ?? typedKey;
    $("value").dataset.name = ""; // Each write should have a new value.
    drawn.delete("value");
  };
  $("moment").oninput = () => post("time", { action: "stop", value: Number($("moment").value) });
  $("load").onclick = () => (frame.has_load ? move("load-off") : post("time", { action: "load-on" }));
  $("ask").onclick = () => ([$("ask").hidden, $("hint").hidden] = [true, false]);
  $("close-cure").onclick = () => post("time", { action: "close" });
  $("rewind").onclick = () => post("time", { action: "rewind", value: frame.now_ns / 1e9 - REWIND_S });
  $("speed").onchange = () => post("time", { action: "speed", value: Number($("speed").value) });
  $("finish").onclick = () => post("finish");
  // After a click, the space bar must stop time, and not repeat that move.
  onclick = (event) => {
    if (event.detail) event.target.closest("button, .node, [type=checkbox], [type=range]")?.blur();
    if (event.target.closest("button")) $("message").hidden = true;
  };
  for (const select of document.querySelectorAll("select")) select.addEventListener("change", () => select.blur());
  onkeydown = (event) => {
    const isTaken = event.target.closest("select, input") || (event.key === " " && event.target.closest("button, summary"));
    if (isTaken || event.ctrlKey || event.metaKey || event.altKey || frame?.is_over) return;
    const node = event.key === "Enter" ? event.target.dataset.node : [...places.keys()][event.key - 1];
    const button = [...document.querySelectorAll("[data-key]")].find((each) => each.dataset.key === event.key);
    if (node) choose(node);
    else if (button && !button.closest("[hidden]")) button.click();
    else return;
    event.preventDefault();
  };
}

// The cluster.

// Makes the elements of each node and link. `arrange` gives them their places.
function buildCluster() {
  setup.nodes.forEach((name, number) => {
    const node = add($("nodes"), "g", { "data-node": name, role: "button", tabindex: 0 });
    add(node, "line", { class: "tie" });
    const disc = add(node, "g", { class: "disc" });
    add(disc, "circle", { class: "ring" });
    add(disc, "circle", { class: "body" });
    add(disc, "text", { class: "name", y: 6 }, name);
    const frameOfCard = add(node, "foreignObject", { width: STAGE.card });
    const card = add(frameOfCard.appendChild(document.createElement("div")), "div", { class: "card" });
    const head = add(card, "header");
    add(head, "b", {}, name);
    add(head, "b", { class: "status" });
    add(head, "span", { class: "roles" });
    add(card, "div", { id: `data-${number}`, class: "items" });
    add(card, "div", { id: `timeouts-${number}`, class: "timeouts" });
    node.onclick = () => choose(name);
    for (const other of places.keys()) {
      const link = add($("links"), "g", { class: "link", "data-from": other, "data-to": name });
      for (const kind of ["grip", ""]) add(link, "line", { class: kind });
      link.onclick = () => move("cut", [other, name]);
    }
    places.set(name, { node, ...MIDDLE });
  });
}

// Sends each node towards its spot, moves its card, and shades the sides of a partition.
function arrange(shades, sides) {
  const spots = spotsOf(sides);
  radius = radiusFor(spots);
  $("cluster").classList.toggle("is-roomy", spots[0].card.isRoomy);
  glidesUntilMs = glidesUntilMs ? performance.now() + GLIDE_MS : 1; // The first picture needs no movement.
  for (const spot of spots) {
    const place = places.get(spot.name), { node } = place, { column, height, y } = spot.card;
    Object.assign(place, { start: { x: place.x, y: place.y }, spot });
    set(node.querySelector("foreignObject"), { x: column === LEFT ? 0 : STAGE.width - STAGE.card, y: y - height / 2, height });
    set(node.querySelector(".tie"), { x2: MIDDLE.x + column * (MIDDLE.x - STAGE.card), y2: y });
    node.querySelector(".tie").toggleAttribute("hidden", column !== spot.column); // It would look like a link.
    set(node.querySelector(".ring"), { r: radius + 6 });
    set(node.querySelector(".body"), { r: radius });
  }
  for (const side of sides.length > 1 ? sides : []) {
    const [xs, ys] = ["x", "y"].map((axis) => side.map((name) => places.get(name).spot[axis])), margin = radius + 9;
    const x = Math.min(...xs) - margin, y = Math.min(...ys) - margin;
    add(shades, "rect", { x, y, width: Math.max(...xs) + margin - x, height: Math.max(...ys) + margin - y, rx: margin });
  }
  glide();
}

// Draws the nodes and their links where they are on the way to their spots.
function glide() {
  const rest = Math.max(0, glidesUntilMs - performance.now()) / GLIDE_MS;
  for (const place of [...places.values()].filter(({ spot }) => spot)) {
    for (const axis of ["x", "y"]) place[axis] = place.spot[axis] + (place.start[axis] - place.spot[axis]) * rest ** 2;
    set(place.node.querySelector(".disc"), { transform: `translate(${place.x} ${place.y})` });
    set(place.node.querySelector(".tie"), { x1: place.x, y1: place.y });
  }
  for (const link of $("links").children) {
    const from = places.get(link.dataset.from), to = places.get(link.dataset.to);
    for (const line of link.children) set(line, { x1: from.x, y1: from.y, x2: to.x, y2: to.y });
  }
  drawn.delete("flights");
  $("cluster").classList.toggle("is-gliding", rest > 0);
}

function drawNodes() {
  const present = new Set(picture.nodes.map((node) => node.name)); // A remedy may need fewer nodes.
  for (const [name, { node }] of places) node.toggleAttribute("hidden", !present.has(name));
  for (const link of $("links").children) link.toggleAttribute("hidden", !(present.has(link.dataset.from) && present.has(link.dataset.to)));
  for (const { name, roles, status, is_leader, doubt } of picture.nodes) {
    const { node } = places.get(name);
    const ofMoves = frame.faults.filter(([, , , nodes]) => nodes.includes(name)).map(([, , state]) => state);
    const states = new Set([is_leader && "leader", doubt && "in-doubt", status !== "running" && status, ...ofMoves].filter(Boolean));
    const words = [...states].map((state) => ({ "in-doubt": `in doubt for ${doubt}`, armed: "will crash" })[state] ?? state).join(", ");
    node.setAttribute("class", ["node", ...states].join(" "));
    node.setAttribute("aria-pressed", chosen.has(name));
    node.querySelector(".status").textContent = words;
    node.querySelector(".roles").textContent = roles.join(", ");
  }
  for (const link of $("links").children) link.classList.toggle("is-cut", isCut(picture.cuts, link.dataset.from, link.dataset.to));
  const sides = sidesOf([...present], picture.cuts);
  redraw("sides", sides, (shades) => arrange(shades, sides));
}

// Moves the messages between two frames. A lost one is hollow, and gets halfway.
function drawFlights() {
  requestAnimationFrame(drawFlights);
  if (!picture) return;
  if ($("cluster").matches(".is-gliding")) glide();
  const isRunning = !(frame.is_paused || frame.waits_for || frame.is_over);
  shownNs = frame.now_ns + (isRunning ? Math.min(2 * POLL_MS, performance.now() - frameAtMs) * 1e6 * frame.pace : 0);
  const leastNs = frame.is_paused ? 0 : MIN_FLIGHT_MS * 1e6 * frame.pace;
  const flights = picture.flights
    .map(([id, from, to, type, sentNs, arrivedNs, isRoutine, content]) => {
      const lengthNs = Math.max(leastNs, arrivedNs === null ? 2e7 : arrivedNs - sentNs);
      return { id, from, to, type, isRoutine, content, arrivedNs, isLost: arrivedNs === null, share: (shownNs - sentNs) / lengthNs };
    })
    .filter(({ share, isLost }) => share >= 0 && share < (isLost ? 0.5 : 1));
  redraw("flights", flights, (group) => {
    for (const each of flights) {
      const { from, to, type, isLost, isRoutine, share } = each;
      const [start, end] = [from, to].map((name) => places.get(name) ?? CLIENTS);
      const dx = end.x - start.x, dy = end.y - start.y, length = Math.hypot(dx, dy) || 1, rim = (radius + 8) / length;
      const way = rim + (1 - 2 * rim) * share, lane = 5 / length; // From rim to rim, and each direction on its own side.
      Object.assign(each, { x: start.x + dx * way - dy * lane, y: start.y + dy * way + dx * lane });
      const classes = ["flight", isLost && "is-lost", isRoutine && "is-routine"];
      const transform = `translate(${each.x} ${each.y})`;
      const flight = add(group, "g", { transform, class: classes.filter(Boolean).join(" "), "data-type": type });
      add(flight, "circle", { r: 13 });
      add(flight, "text", { class: "sign" }, "●");
      flight.onpointerdown = () => showMessage(each); // It has moved on before a click would end.
    }
    drawLabels(flights);
  });
}

// Names each type of message once, beside the first of them that has room. No label covers a node or anything else.
function drawLabels(flights) {
  const taken = [
    { x: CLIENTS.x, y: 80, width: STAGE.width, height: 160 }, // The clients' card.
    ...picture.nodes.map(({ name }) => squareAround(places.get(name), radius + 4)),
    ...flights.map((flight) => squareAround(flight, 8)),
  ];
  $("labels").replaceChildren();
  const wordsOf = ({ type, isLost }) => type.replaceAll("_", " ") + (isLost ? " (lost)" : "");
  for (const [words, alike] of Map.groupBy(flights.filter(({ isRoutine }) => !isRoutine), wordsOf)) {
    const label = add($("labels"), "text", {}, words), width = label.getComputedTextLength() + 4;
    const box = alike.map((flight) => labelBox(flight, width, taken)).find(Boolean);
    if (box) {
      set(label, { x: box.x, y: box.y });
      taken.push(box);
    } else {
      label.remove();
    }
  }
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
    add(svg, "text", { x: 0, y: number * LANE.height + 12 }, name);
    bar("lane", name, LANE.left, LANE.width - LANE.left, 0, 16);
  });
  for (const [name, kind, fromNs, toNs] of picture.periods) {
    const [top, height] = { leads: [0, 3], cut: [13, 3] }[kind] ?? [3, 10];
    bar(kind, name, x(fromNs), x(toNs) - x(fromNs), top, height);
  }
  for (const [name, timeNs, isServed] of picture.outcomes) {
    if (places.has(name)) bar(isServed ? "served" : "unserved", name, x(timeNs) - 3, 3, ...(isServed ? [5, 6] : [3, 10]));
  }
  add(svg, "rect", { x: x(frame.now_ns), width: 1, y: 0, height: bottom - 3 });
  const stepNs = setup.span_ns / 4;
  for (let ns = Math.ceil(startNs / stepNs) * stepNs; x(ns) < LANE.width - 25; ns += stepNs) {
    add(svg, "text", { x: x(ns), y: bottom + 12 }, `${ns / 1e9} s`);
  }
}

function drawTimeline(list) {
  for (const [timeNs, text, kind] of [...picture.timeline].reverse()) {
    const line = add(list, "li", { class: kind });
    add(line, "time", {}, seconds(timeNs));
    add(line, "span", {}, text);
  }
}

// The anomaly, and the end.

function hint() {
  if (setup.challenge) return "";
  if (setup.has_leader) return "Try this: crash the leader, or isolate it.";
  return "Try this: isolate a node for a while, and watch whether its requests succeed.";
}

function drawComparison(table) {
  if (!frame.comparison) return;
  const { remedy, rows, note, start_ns, end_ns } = frame.comparison;
  for (const [label, ...results] of [["", "as played", remedy], ...rows]) {
    const row = add(table, "tr");
    add(row, "th", {}, label);
    for (const result of results) add(row, label ? "td" : "th", {}, result);
  }
  $("cure-note").textContent = note;
  Object.assign($("moment"), { min: start_ns / 1e9, max: end_ns / 1e9 });
}

// The switch between the game as it was played and the other designs. It appears when there is something to compare.
function drawRemedies() {
  const isWorthIt = frame.comparison || isMet || !setup.challenge || frame.forecast?.verdict === "fail" || $("all-moves").checked;
  const names = isWorthIt && (frame.has_moves || frame.comparison) && frame.remedies.length ? ["", ...frame.remedies] : [];
  const shown = frame.comparison?.shows_remedy ? frame.comparison.remedy : "";
  redraw("remedies", [names, shown], (line) => {
    if (names.length) add(line, "small", {}, "Your moves");
    for (const name of names) {
      const button = add(line, "button", { "aria-current": name === shown }, name || "as played");
      if (name !== shown) button.onclick = () => post("time", { action: "cure", name });
    }
  });
  $("cure").hidden = $("replay").hidden = !frame.comparison;
  $("moves").hidden = $("notice").hidden = Boolean(frame.comparison);
  redraw("comparison", frame.comparison, drawComparison);
  if (!$("moment").matches(":active")) $("moment").value = frame.now_ns / 1e9;
}

// Leaves only the moves that the challenge needs, until the player asks for all.
function foldMoves() {
  const needed = setup.challenge?.moves.length ? setup.challenge.moves : ["crash", "restart", "isolate", "heal", "send"];
  for (const button of document.querySelectorAll("[data-move]")) button.classList.toggle("extra", !needed.includes(button.dataset.move));
  for (const group of [$("operating"), $("arming")]) group.classList.toggle("extra", !group.querySelector("button:not(.extra)"));
  $("client").classList.toggle("extra", !needed.includes("send"));
  if (setup.challenge?.message) $("steps").value = `message ${setup.challenge.message}`;
}

function drawClient() {
  $("client").hidden = !Object.keys(frame.examples).length;
  $("load").checked = frame.has_load;
  $("availability").hidden = !frame.has_load;
  redraw("operations", Object.keys(frame.examples).sort(), (select) => {
    for (const name of Object.keys(frame.examples)) add(select, "option", { value: name }, name);
  });
  drawValue();
}

function drawForecast(line) {
  line.className = frame.forecast?.verdict ?? "";
  if (frame.forecast) {
    const { verdict, answer } = frame.forecast;
    add(line, "b", {}, `If you ${frame.faults.length ? "heal and " : ""}finish: ${verdict.toUpperCase()}. `);
    add(line, "span", {}, answer);
  } else if (frame.has_moves && setup.speeds.length) {
    line.textContent = "Computing the verdict ...";
  } else {
    const when = setup.speeds.length ? "After each move, this line says" : "When you finish, chaosctl says";
    line.textContent = `${hint()} ${when} whether the system's guarantees held. A game lasts at most ${setup.max_length_ns / 1e9} s on its clock.`;
  }
}

function drawResult({ verdict, report, file, command, why_unknown }) {
  $("result").hidden = false;
  $("result").className = verdict;
  $("result-verdict").textContent = verdict;
  // The report of an unknown verdict gives advice about the file, so the player first gets only the reason.
  $("result-why").textContent = why_unknown;
  Object.assign($("full-report"), { hidden: false, open: !why_unknown });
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
    for (const [name, words] of frame.faults) add(list, "button", { title: "Heal this fault" }, `${words} ✕`).onclick = () => move("end", [], name);
  });
  $("summary").title = $("summary").textContent = (frame.comparison?.shows_remedy ? [] : [setup.summary, setup.system, frame.conditions]).filter(Boolean).join(" · ");
  if (frame.card && !frame.comparison?.shows_remedy) [, , isMet] = frame.card;
  const isCure = Boolean(frame.comparison?.shows_remedy);
  $("challenge").classList.toggle("is-met", isMet || isCure);
  if (isCure) $("goal").textContent = `The same moves ${frame.comparison.remedy}`;
  else if (setup.challenge) $("goal").textContent = `${isMet ? "✓ Challenge met" : "Challenge"}: ${setup.challenge.goal}`;
  drawRemedies();
  drawClient();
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

async function main() {
  setup = await (await fetch("setup")).json();
  document.title = `${setup.name} - chaosctl play`;
  $("system").textContent = setup.name;
  $("challenge").hidden = !setup.challenge;
  $("hint").textContent = setup.challenge?.hint;
  $("operating").hidden = !setup.commands.length;
  for (const name of setup.commands) add($("commands"), "option", { value: name }, name);
  document.querySelector('[data-move="drop-next"]').hidden = !setup.speeds.length;
  $("simulation").hidden = !setup.speeds.length;
  for (const speed of setup.speeds) add($("speed"), "option", { value: speed }, speed < 1 ? `${1 / speed} times slower` : "real time");
  $("arming").hidden = !setup.steps.length;
  for (const step of setup.steps) add($("steps"), "option", { value: step }, step.replace(/^message /, ""));
  foldMoves();
  listen();
  showNotice();
  drawFlights();
  while (!frame?.result) {
    try {
      frame = await (await fetch("frame")).json();
      frameAtMs = performance.now();
    } catch {
      $("clock").textContent = "No response: see the terminal";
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
