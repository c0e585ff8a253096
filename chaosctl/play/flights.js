// Draws the messages in flight between the nodes of cluster.js, and their labels.
"use strict";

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
  // A message is too fast for the keyboard, so the one with the focus waits at the end of its way.
  const hasEnded = focused && shownNs >= focused.sentNs && !flights.some(({ id }) => id === focused.id);
  if (hasEnded) flights.push({ ...focused, share: lastShare(focused), isOver: true });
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
