// The body of a function that returns the flaws of a page as [kind, where]. legibility.py explains the kinds.
const SMALLEST_PX = 11;
const LEAST_CONTRAST = 4.5;
const ROUNDING_PX = 1;

const root = document.documentElement;
const styleOf = (element) => getComputedStyle(element);
const isShown = (element) => element.checkVisibility({ visibilityProperty: true, opacityProperty: true });

// Returns an element and its ancestors, from the inside out.
function lineage(element) {
  return element ? [element, ...lineage(element.parentElement)] : [];
}

function describe({ element, node }) {
  const classes = [...element.classList].map((name) => `.${name}`).join("");
  return `#${element.closest("[id]")?.id ?? ""} ${element.localName}${classes} "${node.data.trim().slice(0, 40)}"`;
}

function boxesOf(node, start = 0, end = node.length) {
  const range = new Range();
  range.setStart(node, start);
  range.setEnd(node, end);
  return [...range.getClientRects()].filter((box) => box.width && box.height);
}

// Returns each text with a box for each of its lines. A font leaves room above and below its letters,
// in which close lines may overlap, so a box has only the middle half.
function shownTexts() {
  const texts = [], walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const node = walker.currentNode, element = node.parentElement;
    if (!node.data.trim() || !isShown(element)) continue;
    if (element.matches("details:not([open])")) continue;
    const lines = boxesOf(node)
      .filter((box) => box.right + scrollX > 0) // A link that skips ahead waits beside the page.
      .map(({ left, right, top, bottom, height }) => ({ left, right, top: top + height / 4, bottom: bottom - height / 4 }));
    if (lines.length) texts.push({ node, element, lines });
  }
  return texts;
}

// Size.

const matrixOf = (element) => element.closest("text, foreignObject")?.getScreenCTM() ?? new DOMMatrix();

function* small(text) {
  const { c, d } = matrixOf(text.element);
  const size = (parseFloat(styleOf(text.element).fontSize) * Math.hypot(c, d)).toFixed(1);
  if (size < SMALLEST_PX) yield ["small", `${describe(text)}: ${size} px`];
}

// Clipping.

const AXES = [
  { overflow: "overflowX", start: "left", end: "right" },
  { overflow: "overflowY", start: "top", end: "bottom" },
];

function hasSign(box, axis) {
  const style = styleOf(box), note = document.getElementById(box.getAttribute("aria-describedby"));
  if (axis.overflow === "overflowX" && style.textOverflow === "ellipsis") return true;
  if (axis.overflow === "overflowY" && style.webkitLineClamp !== "none") return true;
  if (!["auto", "scroll"].includes(style[axis.overflow])) return false;
  return style.backgroundAttachment.includes("local") || Boolean(note && isShown(note));
}

// Also cuts the lines of the text down to what can be seen.
function* clipped(text) {
  for (const box of lineage(text.element)) {
    for (const axis of AXES) {
      if (styleOf(box)[axis.overflow] === "visible") continue;
      const { start, end } = axis, edges = box.getBoundingClientRect();
      const isCut = text.lines.some((line) => line[start] < edges[start] - ROUNDING_PX || line[end] > edges[end] + ROUNDING_PX);
      if (isCut && !hasSign(box, axis)) yield ["clipped", describe(text)];
      text.lines = text.lines
        .map((line) => ({ ...line, [start]: Math.max(line[start], edges[start]), [end]: Math.min(line[end], edges[end]) }))
        .filter((line) => line[start] < line[end]);
    }
  }
}

function* broken(text) {
  if (text.lines.length < 2) return;
  // A path or a command may break anywhere. A number, and the head of a column, may not.
  const isHead = text.element.closest("thead, .heading");
  const words = isHead ? /[\p{L}\d]+/gu : /(?<!\S)(\p{L}+|-?\d+)(?=[.,:;]?(\s|$))/gu;
  for (const { 0: word, index } of text.node.data.matchAll(words)) {
    const tops = new Set(boxesOf(text.node, index, index + word.length).map((box) => box.top));
    if (tops.size > 1) yield ["broken", `${describe(text)}: ${word}`];
  }
}

// Overlaps.

// What sticks to the screen is meant to cover what scrolls below it.
const layerOf = (element) => lineage(element).find((each) => ["sticky", "fixed"].includes(styleOf(each).position));

function* overlapping(texts) {
  const upright = texts.filter(({ element }) => !matrixOf(element).b); // The box of slanted text is mostly empty.
  const lines = upright.flatMap((text) => text.lines.map((line) => ({ ...line, text })));
  let above = [];
  for (const line of lines.sort((one, other) => one.top - other.top)) {
    above = above.filter((other) => other.bottom > line.top);
    for (const other of above) {
      const shared = Math.min(line.right, other.right) - Math.max(line.left, other.left);
      if (shared <= ROUNDING_PX || other.text === line.text) continue;
      if (layerOf(line.text.element) !== layerOf(other.text.element)) continue;
      yield ["overlapping", `${describe(other.text)} and ${describe(line.text)}`];
    }
    above.push(line);
  }
}

// Contrast. A canvas mixes the colours, in whatever notation they come.

const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
const opacityOf = (element) => lineage(element).reduce((product, each) => product * styleOf(each).opacity, 1);

function paint(colour, opacity) {
  if (colour === "none") return;
  Object.assign(canvas, { fillStyle: colour, globalAlpha: opacity });
  canvas.fillRect(0, 0, 1, 1);
}

// As WCAG 2 defines it.
function luminance() {
  const linear = (share) => (share <= 0.04045 ? share / 12.92 : ((share + 0.055) / 1.055) ** 2.4);
  const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map((value) => linear(value / 255));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
}

// Returns the shapes of its own group that lie below the middle of a text in a picture.
function shapesBelow({ element, lines: [line] }) {
  const x = (line.left + line.right) / 2, y = (line.top + line.bottom) / 2, shapes = [];
  for (let each = element.closest("text"); each; each = each.previousElementSibling) {
    if (!each.matches("rect, circle")) continue;
    const { left, right, top, bottom } = each.getBoundingClientRect();
    if (left < x && x < right && top < y && y < bottom) shapes.unshift(each);
  }
  return shapes;
}

function* faint(text) {
  const { element } = text;
  if (!text.lines.length || element.closest(":disabled, [aria-disabled=true]")) return;
  paint("white", 1);
  for (const each of lineage(element).reverse()) paint(styleOf(each).backgroundColor, opacityOf(each));
  for (const shape of shapesBelow(text)) paint(styleOf(shape).fill, opacityOf(shape) * styleOf(shape).fillOpacity);
  const ground = luminance();
  paint(element instanceof SVGElement ? styleOf(element).fill : styleOf(element).color, opacityOf(element));
  const ink = luminance();
  const contrast = (Math.max(ink, ground) + 0.05) / (Math.min(ink, ground) + 0.05);
  if (contrast < LEAST_CONTRAST) yield ["faint", `${describe(text)}: ${contrast.toFixed(1)} to 1`];
}

const texts = shownTexts(), found = [];
if (root.scrollWidth > root.clientWidth) found.push(["sideways", `${root.scrollWidth} px on a screen of ${root.clientWidth} px`]);
for (const text of texts) found.push(...small(text), ...broken(text), ...clipped(text), ...faint(text));
return [...found, ...overlapping(texts)];
