// Draws one row of a sequence diagram. sequence.py describes the data.
//
// The data is untrusted. It reaches the page only as text nodes and attribute values, never as markup.

// In pixels. Within a row, an arrow is at y = 0 and its words are above it.
const LEFT = 62, ROW = 23, LINE = 16, ABOVE = 18;
const STATUS = { r: "running", l: "leader", p: "paused", d: "down" };

function element(tag, attributes, ...children) {
  const isSvg = ["svg", "g", "path", "rect", "circle", "text"].includes(tag);
  const made = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}
const path = (name, d) => element("path", { class: name, d });
const isFold = (row) => row.kind === "fold";
const isOrdinary = (row) => row.kind === "arrow" || row.kind === "event"; // No fault, change of leader or fold.
const isOfClient = (row, { lifelines }) => [...(row.senders ?? []), ...(row.on ?? [])].some((at) => lifelines[at].is_client);
const isOfOperation = (row, diagram) => isOrdinary(row) && (row.operation !== undefined || isOfClient(row, diagram));

const ruler = document.createElement("canvas").getContext("2d");
function widthOf(text, isBold) {
  ruler.font = `${isBold ? 600 : 400} 13px system-ui, sans-serif`;
  return ruler.measureText(text).width;
}

function wrap(text, room, isBold) {
  const lines = [];
  for (const word of text.split(" ")) {
    const longer = `${lines.at(-1)} ${word}`;
    if (lines.length && widthOf(longer, isBold) <= room) lines[lines.length - 1] = longer;
    else lines.push(word);
  }
  return lines;
}

function* arrowShapes(row, x) {
  const senders = row.senders.map(x), first = Math.min(...senders), last = Math.max(...senders);
  for (const receiver of row.on) {
    const isLost = row.lost?.includes(receiver);
    for (const [start, direction] of [[first, 1], [last, -1]]) {
      if ((x(receiver) - start) * direction <= 0) continue;
      const end = x(receiver) - direction * (isLost ? 14 : 2);
      yield path("shaft", `M${start} 0H${end}`);
      yield isLost ? path("cross", `M${end - 4} -4l8 8m0 -8l-8 8`) : path("head", `M${end} 0l${-8 * direction} -4v8z`);
    }
  }
  for (const cx of senders) yield element("circle", { class: "head", cx, r: 2.5 });
}

function noteShape(kind, x) {
  if (kind === "fault") return path("cross", `M${x - 6} -12l12 12m0 -12l-12 12`);
  if (kind === "pause") return path("head", `M${x - 6} -13h4v14h-4zm8 0h4v14h-4z`);
  return element("circle", { class: "head", cx: x, cy: -6, r: 5 });
}

// Returns where words of this width start: at an arrow's sender, or beside the marks of a note.
function wordsX(row, x, size, width) {
  const marks = (row.senders ?? row.on ?? []).map(x), first = Math.min(...marks), last = Math.max(...marks);
  let left = LEFT + 10;
  if (row.senders) left = row.on.some((receiver) => x(receiver) > first) ? first + 10 : last - 10 - size;
  else if (marks.length && last + 14 + size < width) left = last + 14;
  else if (marks.length) left = (size < first - 14 - LEFT ? first : last) - 14 - size;
  return Math.max(LEFT, Math.min(left, width - size - 6));
}

function drawRow(row, { x, width, room, wallX }, showsTime) {
  const isBold = !row.senders && !isFold(row);
  const sign = row.kind === "violation" ? "✗ " : row.folded ? "▸ " : isFold(row) ? "⋮ " : "";
  // Words about the whole system start on the left, and so can be read without scrolling.
  const end = row.on?.length ? width : room;
  const lines = wrap(sign + row.text + (row.command ? `: ${row.command}` : ""), end - LEFT - 20, isBold);
  const size = Math.max(...lines.map((line) => widthOf(line, isBold)));
  const left = wordsX(row, x, size, width);
  // Words that have no room beside the marks of a note stand above them.
  const isRaised = !row.senders && (row.on ?? []).some((at) => left - 8 < x(at) && x(at) < left + size + 8);
  const extra = LINE * (lines.length - 1), raise = isRaised ? LINE : 0;
  const top = -ABOVE - extra - raise, height = ROW + extra + raise, baseline = row.senders ? -6 : -2 - raise;
  const group = element("g", { class: `${isFold(row) ? "fold" : "step"} is-${row.kind} ${row.classes ?? ""}` });
  group.classList.toggle("asked", Boolean(row.is_asked));
  [...(row.statuses ?? "")].forEach((code, at) => group.append(path(`life ${STATUS[code]}`, `M${x(at)} ${top}v${height}`)));
  if (row.is_split) group.append(path("wall", `M${wallX} ${top}l4 6l-8 ${height - 12}l4 6`));
  group.append(
    element("rect", { class: "backing", x: left - 4, y: baseline - 12 - extra, width: size + 8, height: LINE + extra }),
    element("rect", { class: "ground", y: top, width, height }),
    element("text", { class: "axis", x: 4, y: -2 }, showsTime ? row.time : ""),
    ...(row.senders ? arrowShapes(row, x) : (row.on ?? []).map((at) => noteShape(row.kind, x(at)))),
    ...lines.map((line, number) => element("text", { class: "words", x: left, y: baseline - extra + LINE * number }, line)),
  );
  if (group.matches(".evidence, .is-violation")) group.append(path("head", `M${LEFT - 3} ${top + 2}h3v${height - 4}h-3z`));
  return [group, height];
}
