// Draws the cluster: its nodes, their links, and the messages in flight. stage.js says where things stand.
"use strict";

const GLIDE_MS = 300; // How long nodes take to reach their new spots.

// The shapes and colours of the picture, as [classes in play.css, meaning].
const LEGEND = [
  ["disc is-leader", "leader"],
  ["disc is-in-doubt", "in doubt"],
  ["disc is-faulty", "fault"],
  ["line", "cut link"],
  ["dot", "message"],
  ["dot is-routine", "routine"],
  ["dot is-lost", "lost"],
];

const places = new Map();
const stage = { width: 0, height: 0 };
let radius = RADIUS, glidesUntilMs = 0;

// Makes the elements of each node and link. `arrange` gives them their places.
function buildCluster() {
  $("cluster").removeAttribute("viewBox");
  $("cluster").after($("clients"));
  $("cluster").querySelector("foreignObject").remove();
  $("cluster").tabIndex = -1;
  for (const id of ["left-cards", "right-cards"]) add($("stage"), "div", { id });
  setup.nodes.forEach((name, number) => {
    for (const other of places.keys()) buildLink(other, name);
    places.set(name, { node: buildNode(name), card: buildCard(name, number) });
  });
  drawLegend();
  $("cluster").style.minHeight = `${leastHeight(places.size)}px`;
  new ResizeObserver(drawNodes).observe($("cluster"));
  neverShrink($("clients"));
}

// Keeps a box as high as it has been at its width, so that text which comes and goes does not shake the page.
function neverShrink(box) {
  let width = 0;
  new ResizeObserver(() => {
    // In the next frame, because an observer must not change the size that it observes.
    requestAnimationFrame(() => {
      if (box.offsetWidth !== width) box.style.minHeight = "";
      width = box.offsetWidth;
      box.style.minHeight = `${box.offsetHeight}px`;
    });
  }).observe(box);
}

function buildNode(name) {
  const node = add($("nodes"), "g", { "data-node": name, role: "button", tabindex: 0 });
  add(node, "circle", { class: "ring" });
  add(node, "circle", { class: "body" });
  add(node, "text", { class: "name" }, name);
  node.onclick = () => choose(name);
  onPress(node, () => choose(name));
  return node;
}

function buildCard(name, number) {
  const card = add($("left-cards"), "div", { "data-node": name });
  const head = add(card, "header");
  add(head, "b", {}, name);
  add(head, "b", { class: "status" });
  add(head, "span", { class: "roles" });
  add(card, "div", { id: `data-${number}`, class: "items" });
  add(card, "div", { id: `timeouts-${number}`, class: "timeouts" });
  card.onclick = () => choose(name);
  return card;
}

function buildLink(from, to) {
  const link = add($("links"), "g", { class: "link", "data-from": from, "data-to": to });
  for (const kind of ["grip", ""]) add(link, "line", { class: kind });
  link.onclick = () => move("cut", [from, to]);
}

function drawLegend() {
  for (const [classes, meaning] of LEGEND) add($("marks"), "span", { class: `sign-of ${classes}` }, meaning);
  add($("marks"), "span", { class: "finding is-anomaly" }, "damaged data");
  add($("marks"), "span", { class: "finding is-unavailable" }, "failed request");
}

// Lets Enter and Space act on a shape, as they do on a button.
function onPress(shape, act) {
  shape.onkeydown = (event) => {
    if (!["Enter", " "].includes(event.key)) return;
    event.preventDefault();
    event.stopPropagation(); // Elsewhere, the space bar stops time.
    act();
  };
}

// Sends each node towards its spot, moves its card, and shades the sides of a partition.
function arrange(shades, sides) {
  const spots = spotsOf(stage, sides);
  radius = radiusFor(spots);
  for (const spot of spots) {
    const place = places.get(spot.name), { node } = place;
    Object.assign(place, { start: place.spot ? { x: place.x, y: place.y } : spot, spot });
    set(node.querySelector(".ring"), { r: radius + 6 });
    set(node.querySelector(".body"), { r: radius });
    fitName(node.querySelector(".name"), spot.name);
  }
  const [left, right] = cardColumns(spots).map((names) => names.map((name) => places.get(name).card));
  $("left-cards").append(...left);
  $("right-cards").append(...right);
  for (const side of sides.length > 1 ? sides : []) {
    const [xs, ys] = ["x", "y"].map((axis) => side.map((name) => places.get(name).spot[axis])), margin = radius + 9;
    const x = Math.min(...xs) - margin, y = Math.min(...ys) - margin;
    add(shades, "rect", { x, y, width: Math.max(...xs) + margin - x, height: Math.max(...ys) + margin - y, rx: margin });
  }
  glide();
}

// A name that is wider than its node gets small letters, and then loses its middle: nodes often differ only in a last digit.
function fitName(text, name) {
  const fits = () => text.getComputedTextLength() <= 2 * radius + 10;
  text.textContent = name;
  text.classList.remove("is-long");
  text.classList.toggle("is-long", !fits());
  for (let kept = name.length - 2; kept > 0 && !fits(); kept--) {
    const ending = Math.ceil(kept / 2);
    text.textContent = `${name.slice(0, kept - ending)}…${name.slice(-ending)}`;
  }
}

// Draws the nodes and their links where they are on the way to their spots.
function glide() {
  const rest = Math.max(0, glidesUntilMs - performance.now()) / GLIDE_MS;
  for (const place of [...places.values()].filter(({ spot }) => spot)) {
    for (const axis of ["x", "y"]) place[axis] = place.spot[axis] + (place.start[axis] - place.spot[axis]) * rest ** 2;
    set(place.node, { transform: `translate(${place.x} ${place.y})` });
  }
  for (const link of $("links").children) {
    const from = places.get(link.dataset.from), to = places.get(link.dataset.to);
    if (!from.spot || !to.spot) continue;
    for (const line of link.children) set(line, { x1: from.x, y1: from.y, x2: to.x, y2: to.y });
  }
  drawn.delete("flights");
  $("cluster").classList.toggle("is-gliding", rest > 0);
}

function drawNodes() {
  const present = new Set(picture.nodes.map((node) => node.name)); // A remedy may need fewer nodes.
  for (const [name, { node, card }] of places) {
    for (const element of [node, card]) element.toggleAttribute("hidden", !present.has(name));
  }
  for (const link of $("links").children) link.toggleAttribute("hidden", !(present.has(link.dataset.from) && present.has(link.dataset.to)));
  for (const { name, roles, status, is_leader, doubt } of picture.nodes) {
    const { node, card } = places.get(name);
    const ofMoves = frame.faults.filter(([, , , nodes]) => nodes.includes(name)).map(([, , state]) => state);
    const states = new Set([is_leader && "leader", doubt && "in-doubt", status !== "running" && status, ...ofMoves].filter(Boolean));
    const words = [...states].map((state) => ({ "in-doubt": `in doubt for ${doubt}`, armed: "will crash" })[state] ?? state).join(", ");
    set(node, { class: ["node", ...states].join(" "), "aria-pressed": chosen.has(name), "aria-label": `${name} ${words}`.trim() });
    set(card, { class: ["card", ...states].join(" ") });
    card.classList.toggle("is-chosen", chosen.has(name));
    card.querySelector(".status").textContent = words;
    card.querySelector(".roles").textContent = roles.join(", ");
  }
  for (const link of $("links").children) link.classList.toggle("is-cut", isCut(picture.cuts, link.dataset.from, link.dataset.to));
  placeNodes(sidesOf([...present], picture.cuts));
}

// Nodes glide to the sides of a partition, but keep up at once with a window that changes its width.
function placeNodes(sides) {
  const { width, height } = $("cluster").getBoundingClientRect();
  if (!width) return; // The stage is hidden.
  const isResized = width !== stage.width;
  Object.assign(stage, { width, height });
  redraw("sides", [sides, stage], (shades) => {
    glidesUntilMs = isResized ? 0 : performance.now() + GLIDE_MS;
    arrange(shades, sides);
  });
}

// Messages.

const MIN_FLIGHT_MS = 150; // A faster message is drawn as if it took this long.

// The messages on the stage by their id, each with its `element`. That lasts as long as the message, so it can keep the focus.
const shownFlights = new Map();
let shownNs = 0, focusedFlightId;

// Moves the messages between two frames.
function drawFlights() {
  requestAnimationFrame(drawFlights);
  if (!picture || !stage.width) return;
  if ($("cluster").matches(".is-gliding")) glide();
  const isRunning = !(frame.is_paused || frame.waits_for || frame.is_over);
  shownNs = frame.now_ns + (isRunning ? Math.min(2 * POLL_MS, performance.now() - frameAtMs) * 1e6 * frame.pace : 0);
  const flights = flightsUnderWay();
  // While the player reads a message, it waits for the focus to come back.
  if (!$("message").contains(document.activeElement)) focusedFlightId = document.activeElement?.dataset.flight;
  const focused = shownFlights.get(focusedFlightId);
  if (focused && !flights.some(({ id }) => id === focused.id)) {
    // A message is too fast for the keyboard, so the one with the focus waits at the end of its way.
    if (shownNs >= focused.sentNs) flights.push({ ...focused, share: lastShare(focused), isOver: true });
    else $("cluster").focus({ preventScroll: true }); // The player has gone back to before it was sent.
  }
  const key = JSON.stringify(flights.map(({ id, type, from, to, share, isLost }) => [id, type, from, to, share, isLost]));
  if (drawn.get("flights") === key) return;
  drawn.set("flights", key);
  placeFlights(flights);
  drawLabels([...shownFlights.values()]);
}

const lastShare = ({ isLost }) => (isLost ? 0.5 : 1); // A lost message gets halfway.

// Returns the messages of this moment, each with the `share` of its way that it has come.
function flightsUnderWay() {
  const leastNs = frame.is_paused ? 0 : MIN_FLIGHT_MS * 1e6 * frame.pace;
  return picture.flights
    .map(([id, from, to, type, sentNs, arrivedNs, isRoutine, content]) => {
      const isLost = arrivedNs === null, lengthNs = Math.max(leastNs, isLost ? 2e7 : arrivedNs - sentNs);
      return { id, from, to, type, isRoutine, content, sentNs, arrivedNs, isLost, share: (shownNs - sentNs) / lengthNs };
    })
    .filter((flight) => flight.share >= 0 && flight.share < lastShare(flight));
}

function placeFlights(flights) {
  const before = new Map(shownFlights), oldest = $("flights").firstChild;
  shownFlights.clear();
  for (const flight of flights) {
    const { from, to, type, isLost, isRoutine } = flight, id = String(flight.id);
    // New messages come first, or the Tab key would never get past those of a busy cluster.
    const element = before.get(id)?.element ?? $("flights").insertBefore(buildFlight(id), oldest);
    const { x, y } = pointOf(flight);
    const classes = ["flight", isLost && "is-lost", isRoutine && "is-routine"];
    set(element, { transform: `translate(${x} ${y})`, class: classes.filter(Boolean).join(" "), "data-type": type });
    set(element, { "aria-label": `${wordsOf(flight)}, from ${from || "a client"} to ${to || "a client"}` });
    shownFlights.set(id, { ...flight, x, y, element });
  }
  for (const [id, { element }] of before) if (!shownFlights.has(id)) element.remove();
}

function buildFlight(id) {
  const element = add($("flights"), "g", { "data-flight": id, role: "button", tabindex: 0 });
  add(element, "circle", { class: "ring", r: 13 });
  add(element, "circle", { class: "dot" });
  const show = () => showMessage(shownFlights.get(id));
  element.onpointerdown = show; // It has moved on before a click would end.
  element.onmousedown = (event) => event.preventDefault(); // With the focus, it would take the space bar.
  element.onfocus = element.onblur = () => drawn.delete("flights"); // The focus changes the labels.
  onPress(element, show);
  return element;
}

// A message goes from rim to rim, and each direction has its own side of the link.
function pointOf({ from, to, share }) {
  const clients = { x: stage.width / 2, y: -radius };
  const [start, end] = [from, to].map((name) => (places.get(name)?.spot ? places.get(name) : clients));
  const dx = end.x - start.x, dy = end.y - start.y, length = Math.hypot(dx, dy) || 1;
  const rim = (radius + 8) / length, way = rim + (1 - 2 * rim) * share, lane = 5 / length;
  return { x: start.x + dx * way - dy * lane, y: start.y + dy * way + dx * lane };
}

function wordsOf({ type, isLost, isOver }) {
  const name = type.replaceAll("_", " ");
  if (isLost) return `${name} (lost)`;
  return isOver ? `${name} (arrived)` : name;
}

// Names each type of message once, beside the first of them that has room. No label covers a node or anything else.
// The message with the focus comes first, and has a label even if it is routine.
function drawLabels(flights) {
  const taken = [
    ...picture.nodes.map(({ name }) => squareAround(places.get(name), radius + 5)),
    ...flights.map((flight) => squareAround(flight, 8)),
  ];
  const focused = flights.filter(({ element }) => element === document.activeElement);
  const named = [...focused, ...flights.filter(({ isRoutine }) => !isRoutine)];
  $("labels").replaceChildren();
  for (const [words, alike] of Map.groupBy(named, wordsOf)) {
    const label = add($("labels"), "text", {}, words), width = label.getComputedTextLength() + 4;
    const box = alike.map((flight) => labelBox(stage, flight, width, taken)).find(Boolean);
    if (box) {
      set(label, { x: box.x, y: box.y });
      taken.push(box);
    } else {
      label.remove();
    }
  }
}
