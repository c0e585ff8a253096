// Draws what the nodes hold (data.py): values and tables beside each node, and logs in rows that can be compared.
// It uses the helpers and the frame of page.js.
"use strict";

const HIGHLIGHT_S = 1.5; // Of the player's time, so a change stays marked while time stands still.
const LOG_COLUMNS = 8;

let lastSeen = new Map(), lastSeenNs = 0;

// Gives each cell its classes. A cell has changed if it differs from the last picture, or was not in it.
function markCells() {
  const seen = new Map(), isFirst = !lastSeen.size || frame.now_ns < lastSeenNs;
  for (const node of picture.nodes) {
    for (const item of node.items) {
      for (const cell of item.cells) {
        const id = JSON.stringify([node.name, item.name, cell.key]), text = `${cell.term} ${cell.text}`, last = lastSeen.get(id);
        const changedNs = isFirst ? -Infinity : last?.text === text ? last.changedNs : frame.now_ns;
        seen.set(id, { text, changedNs });
        const marks = { changed: frame.now_ns - changedNs < HIGHLIGHT_S * 1e9 * frame.pace, unsynced: cell.is_unsynced, locked: cell.is_locked, committed: cell.is_committed };
        cell.classes = ["cell", ...Object.keys(marks).filter((mark) => marks[mark]).map((mark) => `is-${mark}`)].join(" ");
      }
    }
  }
  [lastSeen, lastSeenNs] = [seen.set("", {}), frame.now_ns];
}

function drawItems(list, items) {
  for (const { name, cells, count } of items) {
    const line = add(list, "div", { class: "item" });
    add(line, "span", {}, name);
    if (count > cells.length) add(line, "small", {}, `${count - cells.length} more`);
    if (!cells.length) add(line, "small", {}, "none");
    for (const { key, text, classes, is_locked } of cells) {
      const cell = add(line, "span", { class: classes });
      if (key) add(cell, "small", {}, text ? `${key}:` : key);
      add(cell, "span", {}, is_locked ? `${text} locked` : text);
    }
  }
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
  const key = add(add(parent, "h2", {}, name), "small");
  for (const term of [...new Set(cells.filter((cell) => cell.key >= first).map((cell) => cell.term ?? 0))].sort((a, b) => a - b)) {
    if (term) add(key, "span", { class: `colour-${term % COLOURS}` }, `■ term ${term} `);
  }
  if (cells.some((cell) => cell.is_committed)) add(key, "span", {}, " filled: committed");
  const table = add(parent, "table"), head = add(table, "tr");
  for (const index of ["", ...indexes, ""]) add(head, "th", {}, index);
  for (const [node, item] of logs) {
    const row = add(table, "tr", { "data-log": node });
    add(row, "th", {}, node);
    for (const index of indexes) {
      const cell = item.cells.find((each) => each.key === index);
      const box = add(row, "td", cell && { class: `${cell.classes} colour-${(cell.term ?? 0) % COLOURS}`, title: cell.text });
      if (cell) add(box, "span", {}, cell.text);
    }
    add(row, "th", {}, item.count < longest ? `${longest - item.count} behind` : "");
  }
}

function drawTotal(parent, name, tables) {
  const sum = tables.reduce((total, [, item]) => total + item.total[0], 0), due = tables[0][1].total[1];
  const line = add(parent, "p", { class: sum === due ? "" : "differs" }, `Sum of all ${name}: `);
  add(line, "b", {}, sum);
  add(line, "span", {}, sum === due ? ", as at the start" : `, ${sum < due ? "less" : "more"} than the ${due} of the start`);
}

function drawData() {
  markCells();
  picture.nodes.forEach(({ items, timeouts }, number) => {
    const beside = items.filter((item) => item.shape !== "log");
    redraw(`data-${number}`, beside, (list) => drawItems(list, beside));
    redraw(`timeouts-${number}`, [timeouts, timeouts.length && frame.now_ns], (list) => drawTimeouts(list, timeouts));
  });
  const logs = itemsByName((item) => item.shape === "log"), totals = itemsByName((item) => item.total);
  redraw("logs", logs, (parent) => logs.forEach((log) => drawLog(parent, ...log)));
  redraw("totals", totals, (parent) => totals.forEach((total) => drawTotal(parent, ...total)));
}
