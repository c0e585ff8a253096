// Draws the table of states beside a sequence diagram. states.py describes the data.

const LOG_ENTRIES = 8; // Of Raft.

// Returns a function that looks up a cell at a time.
function cellsOf({ changes }) {
  const histories = new Map();
  for (const [time, node, column, transaction, value] of changes) {
    const key = JSON.stringify([node, column, transaction]);
    if (!histories.has(key)) histories.set(key, []);
    histories.get(key).push([time, value]);
  }
  return (node, column, transaction, time) =>
    histories.get(JSON.stringify([node, column, transaction]))?.findLast(([changed]) => changed <= time)?.[1] ?? "";
}

// Returns the cells of each node after the last of these rows: its status, and then a value for each column.
function statesAfter(rows, diagram, transaction) {
  diagram.cell ??= cellsOf(diagram.states);
  const row = rows.at(-1);
  return diagram.lifelines.map(({ name }, at) => {
    // A row may join steps of several nodes, each at its own time. A crash takes effect just after its instant.
    const acted = rows.reduce((latest, earlier) => Math.max(latest, earlier.acted_ns?.[name] ?? -Infinity), row.time_ns);
    const time = acted + (row.statuses[at] === "d" ? 1 : 0);
    const values = diagram.states.columns.map((column) =>
      diagram.cell(name, column.name, column.is_of_transaction ? transaction : "", time));
    return [STATUS[row.statuses[at]], ...values];
  });
}

// Draws the entries up to the index `end` as boxes with their terms, as raftscope does.
function logBoxes(log, end) {
  const boxes = [];
  for (let index = Math.max(1, end - LOG_ENTRIES + 1); index <= end; index++) {
    const term = index <= log.last ? log.terms.findLast(([start]) => start <= index)?.[1] : undefined;
    const isThere = term !== undefined;
    boxes.push(element("i", isThere ? { class: `colour-${term % 4}`, title: `index ${index}, term ${term}` } : {}, isThere ? term : ""));
  }
  return element("span", { class: "log" }, ...boxes, ` ${log.last}`);
}

function stateTable(rows, diagram, transaction, marksChanges) {
  const now = statesAfter(rows, diagram, transaction);
  const before = marksChanges && rows.length > 1 ? statesAfter(rows.slice(0, -1), diagram, transaction) : now;
  const logEnd = Math.max(0, ...now.flat().map((value) => value.last ?? 0));
  const heads = ["", "status", ...diagram.states.columns.map(({ name }) => name)];
  const body = diagram.lifelines.flatMap(({ name, is_client }, at) => {
    const cells = now[at].map((value, column) => {
      const hasChanged = JSON.stringify(value) !== JSON.stringify(before[at][column]);
      const content = value.terms ? logBoxes(value, logEnd) : value || "–";
      return element("td", hasChanged ? { class: "changed" } : {}, hasChanged ? element("mark", {}, content) : content);
    });
    return is_client ? [] : [element("tr", { class: now[at][0] }, element("th", { scope: "row" }, name), ...cells)];
  });
  const head = element("tr", {}, ...heads.map((name) => element("th", { scope: "col" }, name)));
  return element("table", {}, element("thead", {}, head), element("tbody", {}, ...body));
}
