// Draws what the nodes hold (data.py): values and tables beside each node, and logs in rows that can be compared.
// It uses the helpers and the frame of page.js.
"use strict";

const HIGHLIGHT_S = 1.5; // Of the player's time, so a change stays marked while time stands still.
const LOG_COLUMNS = 4;

// Gives each cell its classes.
function markCells() {
  for (const cell of picture.nodes.flatMap((node) => node.items).flatMap((item) => item.cells)) {
    const changed = frame.now_ns - (cell.changed_ns ?? -Infinity) < HIGHLIGHT_S * 1e9 * frame.pace;
    const marks = { changed, unsynced: cell.is_unsynced, locked: cell.is_locked, committed: cell.is_committed };
    cell.classes = ["cell", ...Object.keys(marks).filter((mark) => marks[mark]).map((mark) => `is-${mark}`)].join(" ");
  }
}

function drawItems(list, items) {
  for (const { name, cells, count } of items) {
    const line = add(list, "div", { class: "item" });
    add(line, "span", {}, name);
    const values = add(line, "div");
    if (!cells.length) add(values, "small", {}, "none");
    for (const { key, text, classes, is_locked, note, overwritten } of cells) {
      const cell = add(values, "span", { class: classes });
      if (key) add(cell, "small", {}, text ? `${key}: ` : key);
      if (overwritten) add(cell, "s", {}, overwritten);
      add(cell, "span", {}, is_locked ? `${text}, locked` : text);
      if (note) add(cell, "small", {}, ` (${note})`);
    }
    if (count > cells.length) add(values, "small", {}, `and ${count - cells.length} older`);
  }
}

function drawClientCard(list) {
  const [answers, lines, , failedRequests] = frame.card;
  if (!answers.length) add(list, "p", { class: "answer" }, "No requests yet.");
  for (const [text, hasFailed] of answers) add(list, "p", { class: hasFailed ? "answer is-unavailable" : "answer", title: text }, text);
  if (failedRequests) add(list, "p", { class: "finding is-unavailable" }, failedRequests);
  for (const [text, isAnomaly] of lines) add(list, "p", { class: isAnomaly ? "finding is-anomaly" : "finding", title: text }, text);
}

function drawTimeouts(list, timeouts) {
  for (const [name, startNs, endNs] of timeouts) {
    const line = add(list, "div"), leftNs = Math.max(0, endNs - frame.now_ns);
    add(line, "span", {}, name);
    add(line, "progress", { value: leftNs, max: Math.max(1, endNs - startNs) });
    add(line, "time", {}, `${Math.ceil(leftNs / 1e6)} ms`);
  }
}

// Returns the items of all nodes that pass a test, as lists of [node, item] by the name of the item.
function itemsByName(test) {
  const byName = new Map();
  for (const node of picture.nodes) {
    for (const item of node.items.filter(test)) byName.set(item.name, [...(byName.get(item.name) ?? []), [node.name, item]]);
  }
  return [...byName];
}

function drawLog(parent, name, logs) {
  const cells = logs.flatMap(([, item]) => item.cells), longest = Math.max(...logs.map(([, item]) => item.count));
  const first = Math.max(cells.length ? Math.min(...cells.map((cell) => cell.key)) : 1, ...cells.map((cell) => cell.key - LOG_COLUMNS + 1));
  const indexes = Array.from({ length: LOG_COLUMNS }, (_, column) => first + column);
  const legend = [];
  if (cells.some((cell) => cell.is_committed)) legend.push("filled: committed");
  if (cells.some((cell) => cell.term)) legend.push("colour: term");
  add(add(parent, "h2", {}, name), "small", {}, legend.join(", "));
  const table = add(parent, "table"), head = add(table, "tr");
  for (const index of ["", ...indexes, ""]) add(head, "th", {}, index);
  for (const [node, item] of logs) {
    const row = add(table, "tr", { "data-log": node });
    add(row, "th", {}, node);
    for (const index of indexes) {
      const cell = item.cells.find((each) => each.key === index);
      const box = add(row, "td", cell && { class: `${cell.classes} colour-${(cell.term ?? 0) % COLOURS}`, title: cell.text });
      const overwritten = (cell ?? item.truncated.find((each) => each.key === index))?.overwritten;
      if (overwritten) add(box, "s", {}, overwritten);
      if (cell) add(box, "span", {}, cell.text);
      if (cell?.term) add(box, "span", { class: "term" }, cell.note);
    }
    add(row, "th", {}, item.count < longest ? `${longest - item.count} behind` : "");
  }
}

function drawData() {
  markCells();
  redraw("told", frame.card, drawClientCard);
  picture.nodes.forEach(({ name, items, timeouts }) => {
    const number = setup.nodes.indexOf(name);
    const beside = items.filter((item) => item.shape !== "log");
    redraw(`data-${number}`, beside, (list) => drawItems(list, beside));
    redraw(`timeouts-${number}`, [timeouts, timeouts.length && frame.now_ns], (list) => drawTimeouts(list, timeouts));
  });
  const logs = itemsByName((item) => item.shape === "log");
  redraw("logs", logs, (parent) => logs.forEach((log) => drawLog(parent, ...log)));
}
