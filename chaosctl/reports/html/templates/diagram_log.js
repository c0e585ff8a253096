// Chooses the rows of the log (log.py) for a time, a span of time or an operation.
//
// The chosen rows include those that a filter hides, so that the reader can show and hide those without losing the place.
// `isWanted` tells which rows are drawn, and only those are counted.

const ROWS_BEFORE = 10, ROWS_AFTER = 13; // Around the time of a line of the timeline.
const ROWS_PER_CLICK = 30; // From a fold of the log.

const seconds = (time) => `${(time / 1e9).toFixed(3)} s`;
const endOf = (row) => row.until_ns ?? row.time_ns;

function unpackLog(base64) {
  const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
  return new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"))).json();
}

// Marks one row with `is_asked`: that of `fact`, if a line of the timeline was clicked, or else the first at this time.
function rowsAround(log, time, fact, isWanted) {
  const rows = log.rows.filter((row) => !row.is_outside);
  const at = fact ? placeFact(rows, fact, time, log.lifelines) : placeTime(rows, time, isWanted);
  if (rows[at] && !isFold(rows[at])) rows[at] = { ...rows[at], is_asked: true };
  return [...lastRows(rows.slice(0, at), ROWS_BEFORE, isWanted), ...firstRows(rows.slice(at), ROWS_AFTER, isWanted)];
}

function placeTime(rows, time, isWanted) {
  const next = rows.findIndex((row) => isWanted(row) && endOf(row) >= time);
  return next >= 0 ? next : rows.length;
}

// Returns the position of the one row that shows a fact. No row shows an outage, for example, so it gets a new one.
function placeFact(rows, fact, time, lifelines) {
  const showing = rows.filter((row) => showsFact(row, fact, time, lifelines));
  if (showing.length === 1) return rows.indexOf(showing[0]);

  const at = rows.findLastIndex((row) => row.time_ns <= time) + 1;
  const neighbour = rows[Math.max(0, at - 1)];
  if (!neighbour || isFold(neighbour)) return Math.max(0, at - 1); // The page lacks this part of the run.
  const { statuses, is_split } = neighbour;
  const note = { kind: "event", classes: "across", on: [], time_ns: time, time: seconds(time), text: fact.text };
  rows.splice(at, 0, { ...note, statuses, is_split });
  return at;
}

function showsFact(row, { kind, nodes }, time, lifelines) {
  if (row.kind !== kind) return false;
  const names = row.on.map((at) => lifelines[at].name);
  if (!nodes.length) return kind !== "event" && !names.length && row.time_ns === time;
  return nodes.every((node) => names.includes(node) && (row.acted_ns?.[node] ?? row.time_ns) === time);
}

function rowsBetween(log, from, to, isWanted) {
  const overlapping = log.rows.filter((row) => !row.is_outside && row.time_ns <= to && endOf(row) >= from);
  if (!overlapping.length) {
    return [missingRows(log, from, to, `No message was recorded from ${seconds(from)} to ${seconds(to)}`)];
  }
  const rows = overlapping.map((row) => {
    if (!isFold(row)) return row;
    const start = Math.max(from, row.time_ns), end = Math.min(to, row.until_ns);
    return missingRows(log, start, end, `This page holds no messages from ${seconds(start)} to ${seconds(end)}`);
  });
  return firstRows(rows, ROWS_PER_CLICK, isWanted);
}

// The command is that of `transcript_command`, for a span that only the browser knows.
function missingRows(log, from, to, text) {
  const start = from < 1e6 ? "" : ` --from ${Math.floor(from / 1e6)}ms`;
  return { kind: "fold", text, command: `${log.command}${start} --to ${Math.floor(to / 1e6) + 1}ms` };
}

// Returns the request, and the rows of its operation together with the faults and changes of leader meanwhile.
function rowsOfOperation(log, operation, times) {
  // If the operation is outside, the other rows have at most a part of it.
  const isOutside = log.rows.some((row) => row.is_outside && row.operation === operation);
  const rows = log.rows.filter((row) => !isFold(row) && Boolean(row.is_outside) === isOutside);
  // A poll that brings a worker the operation may have been sent long before the request.
  const caused = rows.filter((row) => row.operation === operation);
  const request = caused.find((row) => log.lifelines[(row.senders ?? row.on)[0]].is_client);
  const own = new Set(caused.slice(Math.max(0, caused.indexOf(request))));
  const span = [...times, ...[...own].map((row) => row.time_ns)];
  const start = Math.min(...span), end = Math.max(...span);
  const isContext = (row) => !isOrdinary(row) && start <= row.time_ns && row.time_ns <= end;
  return [request, rows.filter((row) => own.has(row) || isContext(row))];
}

// Folds of the log. Each has a `side`, and gives up some of its rows at each click.

function firstRows(rows, count, isWanted) {
  const next = rows.filter(isWanted)[count];
  if (!next) return rows;
  const at = rows.indexOf(next);
  return [...rows.slice(0, at), ...logFold(rows.slice(at), "later")];
}

function lastRows(rows, count, isWanted) {
  const previous = rows.filter(isWanted).at(-count - 1);
  if (!previous) return rows;
  const at = rows.indexOf(previous) + 1;
  return [...logFold(rows.slice(0, at), "earlier"), ...rows.slice(at)];
}

function logFold(folded, side) {
  return folded.every(isFold) ? folded : [{ kind: "fold", folded, side }];
}

function opened({ folded, side }, isWanted) {
  if (side === "earlier") return lastRows(folded, ROWS_PER_CLICK, isWanted);
  if (side === "later") return firstRows(folded, ROWS_PER_CLICK, isWanted);
  return folded;
}

// Returns the rows to draw, and gives each fold of the log the words that count its wanted rows.
function wantedRows(rows, isWanted) {
  const wanted = rows.filter(isWanted).flatMap((row) => {
    if (!row.side) return [row];
    const missing = row.folded.filter(isFold);
    const count = row.folded.filter(isWanted).length - missing.length;
    if (!count) return missing;
    row.text = `${count.toLocaleString("en")} ${row.side} ${count === 1 ? "row" : "rows"}`;
    if (missing.length) row.text += " in this page";
    return [row];
  });
  return wanted.length || !rows.length ? wanted : [{ kind: "fold", text: "The check boxes above hide all rows here" }];
}
