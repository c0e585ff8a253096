// Draws the cluster: its nodes, their cards and their links. stage.js says where things stand.
"use strict";

const GLIDE_MS = 300; // How long nodes take to reach their new spots.

const places = new Map();
const stage = { width: 0, height: 0 };
let radius = RADIUS, glidesUntilMs = 0;

// Makes the elements of each node and link. `arrange` gives them their places.
function buildCluster() {
  setup.nodes.forEach((name, number) => {
    for (const other of places.keys()) buildLink(other, name);
    places.set(name, { node: buildNode(name), card: buildCard(name, number) });
  });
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
  const node = add($("nodes"), "g", { "data-node": name, role: "button" });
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
  link.onclick = () => canMove() && move("cut", [from, to]);
}

// Lets Enter and Space act on a shape, as they do on a button.
function onPress(shape, act) {
  shape.onkeydown = (event) => {
    if (!["Enter", " "].includes(event.key)) return;
    event.preventDefault();
    event.stopPropagation(); // Elsewhere, the space bar stops time.
    if (!event.repeat) act();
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
  for (const { name, roles, status, is_leader, in_doubt_for } of picture.nodes) {
    const { node, card } = places.get(name);
    // Whether a node is down or paused comes from the picture alone, so that it agrees with the messages.
    const ofMoves = ["slow", "armed"].filter((each) => frame.faults.some(([, , state, nodes]) => state === each && nodes.includes(name)));
    const states = new Set([is_leader && "leader", in_doubt_for && "in-doubt", status !== "running" && status, ...ofMoves].filter(Boolean));
    const words = [...states].map((state) => ({ "in-doubt": `in doubt for ${in_doubt_for}`, armed: "will crash" })[state] ?? state).join(", ");
    set(node, { class: ["node", ...states].join(" "), "aria-pressed": chosen.has(name), "aria-label": `${name} ${words}`.trim() });
    set(node, { tabindex: frame.is_over ? -1 : 0 });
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
