// What the player does: the buttons of the page, and the requests that they send to server.py. keys.js has the keys.
"use strict";

const chosen = new Set();
const movesUnderWay = new Set();
let typedKey = "", refusal = "", messageOpener = null, lastPost = Promise.resolve(), postsInFlight = 0, isSliding = false, slidUntilMs = 0;

const valueInputs = () => [...$("value").querySelectorAll("input")];

// Sends a request after the earlier ones, so that quick keys act in their order. Returns whether it was accepted.
function post(name, body = {}) {
  postsInFlight++;
  lastPost = lastPost.then(async () => {
    try {
      refusal = (await (await fetch(name, { method: "POST", body: JSON.stringify(body) })).json()).refused;
    } catch {
      refusal = "chaosctl has not accepted that.";
    }
    postsInFlight--;
    showNotice();
    return !refusal;
  });
  return lastPost;
}

async function move(action, nodes = [...chosen], name = "", value = null) {
  const needsNodes = !["restart", "heal", "end", "drop", "drop-next", "operate", "load-off"].includes(action);
  const command = { action, nodes: needsNodes && !nodes.length ? defaultTargets() : nodes, name, value };
  const key = JSON.stringify(command);
  if (movesUnderWay.has(key)) return false;
  movesUnderWay.add(key);
  const isAccepted = await post("move", command);
  movesUnderWay.delete(key);
  if (isAccepted) chosen.clear();
  showNotice();
  return isAccepted;
}

// Returns the leader in a list, or an empty list. Of several leaders, it is the newest one that is running.
function defaultTargets() {
  if (!picture) return [];
  const stopped = frame.faults.filter(([, , state]) => ["down", "paused"].includes(state)).flatMap(([, , , nodes]) => nodes);
  const sinceNs = ({ name }) => picture.periods.findLast(([node, kind]) => node === name && kind === "leads")[2];
  const leaders = picture.nodes.filter((node) => node.is_leader).sort((one, other) => sinceNs(one) - sinceNs(other));
  const leader = leaders.findLast(({ name }) => !stopped.includes(name)) ?? leaders.at(-1);
  return leader ? [leader.name] : [];
}

async function send() {
  if (!(await move("send", undefined, $("operations").value, typedValue()))) return;
  typedKey = $("value").querySelector('[aria-label="key"]')?.value ?? typedKey;
  $("value").dataset.name = ""; // Each write should have a new value.
  drawn.delete("value");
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
  const inputs = valueInputs();
  const isEdited = inputs.some((each) => each.value !== each.defaultValue);
  if (isEdited || (frame.has_load && inputs.includes(document.activeElement))) return;
  parts.forEach(([, value], number) => {
    const text = labels[number] === "key" && typedKey ? typedKey : typeof value === "string" ? value : JSON.stringify(value);
    if (inputs[number].defaultValue !== text) Object.assign(inputs[number], { defaultValue: text, size: Math.max(2, text.length) });
  });
}

// Returns a typed text as JSON, or else as it is. A number that JavaScript would round stays a text too.
function parsed(text) {
  try {
    const value = JSON.parse(text);
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? text : value;
  } catch {
    return text;
  }
}

function typedValue() {
  const example = frame.examples[$("operations").value];
  const values = valueInputs().map(({ value }) => parsed(value));
  if (Array.isArray(example)) return values;
  return example && typeof example === "object" ? Object.fromEntries(Object.keys(example).map((key, at) => [key, values[at]])) : values[0];
}

// Goes to the slider's time. A drag passes many times, and only the latest is sent, so that the picture keeps up.
async function followSlider() {
  if (isSliding) return;
  isSliding = true;
  let sent;
  while (sent !== $("moment").value) {
    sent = $("moment").value;
    await post("time", { action: "stop", value: Number(sent) });
  }
  isSliding = false;
  slidUntilMs = performance.now();
}

function showMessage({ id, from, to, type, content, isLost, arrivedNs }) {
  const canIntervene = setup.speeds.length > 0 && !frame.is_over;
  if (canIntervene) post("time", { action: "stop", value: Math.min(shownNs, (arrivedNs ?? Infinity) - 1e5) / 1e9 });
  $("message").hidden = false;
  $("message-title").textContent = `${type}, from ${from || "a client"} to ${to || "a client"}${isLost ? ": dropped" : ""}`;
  $("content").textContent = content.replaceAll(',"', ', "');
  $("drop").hidden = isLost || !canIntervene || !canMove();
  $("drop").onclick = () => move("drop", [], "", id);
  if (!$("message").contains(document.activeElement)) messageOpener = document.activeElement;
  $("keep").focus({ preventScroll: true });
}

function closeMessage() {
  const hasFocus = $("message").contains(document.activeElement);
  $("message").hidden = true;
  if (hasFocus) messageOpener.focus({ preventScroll: true });
}

function showHint(isWanted) {
  $("ask").hidden = isWanted;
  $("hint").hidden = !isWanted;
}

function choose(name) {
  if (!canMove()) return;
  if (!chosen.delete(name)) chosen.add(name);
  refusal = "";
  showNotice();
  if (picture) drawNodes();
}

function advice() {
  if (chosen.size) return `Chosen: ${[...chosen].join(", ")}. Now make a move, or choose more nodes.`;
  const lastKey = Math.min(setup.nodes.length, MAX_NODE_KEYS);
  const keys = lastKey > 1 ? `keys 1 to ${lastKey}` : "key 1";
  const fallback = setup.has_leader ? " The default target is the leader." : "";
  return `Click nodes (${keys}), and then a move.${fallback} Click a link to cut it, or a message to read it.`;
}

function showNotice() {
  if (!frame) return;
  const warning = warningOfDroppedMoves();
  const text = refusal || (warning && !chosen.size ? "" : advice());
  redraw("notice", [warning, text], (line) => {
    if (warning) add(line, "b", {}, `${warning} `);
    add(line, "span", {}, text);
  });
  $("notice").classList.toggle("is-refusal", Boolean(refusal));
}

// The second click of a double click would make the move again, or hit the button that has taken the place of the first.
function ignoreSecondClick(event) {
  if (event.detail < 2 || !event.target.closest("#moves button, #load, #faults, #links, #finish, #question")) return;
  event.preventDefault();
  event.stopPropagation();
}

function listen() {
  for (const button of document.querySelectorAll("[data-move]")) {
    button.onclick = () => move(button.dataset.move, undefined, $(button.dataset.name)?.value);
  }
  for (const action of ["pause", "back", "step", "undo", "reset"]) $(action).onclick = () => post("time", { action });
  $("send").onclick = send;
  $("moment").oninput = followSlider;
  $("load").onclick = () => (frame.has_load ? move("load-off") : post("time", { action: "load-on" }));
  $("ask").onclick = () => {
    showHint(true);
    $("hint").focus({ preventScroll: true });
  };
  $("close-cure").onclick = () => post("time", { action: "close" });
  $("speed").onchange = () => post("time", { action: "speed", value: Number($("speed").value) });
  $("finish").onclick = finish;
  $("finish-here").onclick = () => post("finish");
  $("keep-later").onclick = () => post("time", { action: "latest" });
  addEventListener("click", ignoreSecondClick, { capture: true });
  onclick = (event) => {
    if (event.target.closest("button")) closeMessage();
    focusTimeAfterClick(event);
  };
  onkeydown = pressKey;
  followFocus();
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
  $("load-drops").hidden = frame.has_load || !frame.has_requests;
  $("availability").hidden = !frame.has_load;
  redraw("operations", Object.keys(frame.examples).sort(), (select) => {
    for (const name of Object.keys(frame.examples)) add(select, "option", { value: name }, name);
  });
  drawValue();
}
