// Draws the cluster: its nodes, their links, and the messages in flight. stage.js says where things stand.
"use strict";

const MIN_FLIGHT_MS = 150; // A faster message is drawn as if it took this long.
const GLIDE_MS = 300; // How long nodes take to reach their new spots.
const CLIENTS = { x: STAGE.width / 2, y: 130 };

const places = new Map();
let shownNs = 0, radius = STAGE.radius, glidesUntilMs = 0;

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
