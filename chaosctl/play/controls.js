// What the player does: the buttons and keys of the page, and the requests that they send to server.py.
"use strict";

const REWIND_S = 0.5;

const chosen = new Set();
let typedKey = "";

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
