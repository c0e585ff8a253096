// Fits the plots over time to the `view` of zoom.js and to the screen, and finds what a click in them means.
//
// The page has drawn them already. This only moves them, and chooses the ticks and the labels that have room.

const TICK_PITCH_PX = 70;
const LABEL_PADDING_PX = 7;
const REACH_PX = 12; // A point is too small to hit, so a click chooses the nearest within this distance.

// Where things are. An x is a percentage of the run.

const viewFromX = () => (100 * view.fromNs) / endNs;
const viewWidthX = () => (100 * view.spanNs) / endNs;
const pixelOf = (x, axisWidth) => (axisWidth * (x - viewFromX())) / viewWidthX();

function layOut(timeline) {
  const axisWidth = timeline.querySelector(".backdrop").clientWidth;
  timeline.classList.toggle("is-zoomed", view.spanNs < endNs);
  timeline.style.setProperty("--from", viewFromX());
  timeline.style.setProperty("--span", viewWidthX());
  for (const drawing of timeline.querySelectorAll(".whole-run")) {
    drawing.setAttribute("x", `${pixelOf(0, 100)}%`);
    drawing.setAttribute("width", `${(100 * endNs) / view.spanNs}%`);
  }
  timeline.querySelector(".of-zoom").replaceChildren(...zoomedTicks(axisWidth));

  barsInView(timeline.querySelectorAll(".shade"), axisWidth);
  for (const track of timeline.querySelectorAll(".track:has(.bar)")) {
    const bars = barsInView(track.querySelectorAll(".bar"), axisWidth);
    if (track.matches(".of-steps")) thinSlantedLabels(bars, Number(getComputedStyle(track).getPropertyValue("--pitch")));
    else placeLabels(bars, axisWidth, { isOnlyInside: track.matches(".of-leader") });
  }
}

function* zoomedTicks(axisWidth) {
  const shortestNs = view.spanNs / Math.max(3, axisWidth / TICK_PITCH_PX);
  const power = 10 ** Math.floor(Math.log10(shortestNs));
  const stepNs = [1, 2, 5, 10].map((size) => size * power).find((step) => step >= shortestNs);
  const decimals = Math.max(0, 9 - Math.floor(Math.log10(stepNs)));
  for (let timeNs = Math.ceil(view.fromNs / stepNs) * stepNs; timeNs <= view.fromNs + view.spanNs; timeNs += stepNs) {
    const tick = document.createElement("span");
    tick.textContent = `${(timeNs / 1e9).toFixed(decimals)} s`;
    tick.style.left = `${(100 * (timeNs - view.fromNs)) / view.spanNs}%`;
    yield tick;
  }
}

// Hides the bars outside the view. Returns the others, each with the pixels from which and to which it is seen.
function barsInView(elements, axisWidth) {
  const bars = [];
  for (const element of elements) {
    const [start, end] = ["--start", "--end"].map((name) => pixelOf(Number(element.style.getPropertyValue(name)), axisWidth));
    element.hidden = end < 0 || start > axisWidth;
    if (!element.hidden) bars.push({ element, left: Math.max(0, start), right: Math.min(axisWidth, end) });
  }
  return bars;
}

// Labels.

const labelRuler = document.createElement("canvas").getContext("2d");
labelRuler.font = getComputedStyle(timelines[0]).font;

// Gives each bar the first of its labels that covers neither another bar nor another label.
// A leader's name beside a short bar would seem to say that this node still leads there, hence `isOnlyInside`.
function placeLabels(bars, axisWidth, { isOnlyInside }) {
  bars.forEach(({ element, left, right }, number) => {
    const label = element.querySelector(".label");
    if (!label) return;
    const nextLeft = bars[number + 1]?.left ?? axisWidth;
    const rooms = { inside: Math.min(right, nextLeft) - left };
    if (!isOnlyInside) {
      rooms.after = nextLeft - right;
      // Before any other bar, a label would seem to belong to the bar on its left.
      if (number === 0) rooms.before = left;
    }
    const [text, place] = firstThatFits(JSON.parse(label.dataset.labels), rooms);
    label.textContent = text;
    label.className = `label ${place}`;
  });
}

function firstThatFits(texts, rooms) {
  for (const text of texts) {
    const needed = labelRuler.measureText(text).width + LABEL_PADDING_PX;
    const place = Object.keys(rooms).find((each) => needed <= rooms[each]);
    if (place) return [text, place];
  }
  return ["", "inside"]; // The tooltip remains.
}

// A label that has no room is left to its tooltip. Those of blamed steps come first.
function thinSlantedLabels(bars, pitch) {
  const isBlamed = ({ element }) => element.matches(".blamed");
  const taken = [];
  for (const { element, left, right } of bars.toSorted((one, other) => isBlamed(other) - isBlamed(one))) {
    const x = left + Math.min(12, (right - left) / 2); // As in plots.css.
    const hasRoom = taken.every((other) => Math.abs(other - x) >= pitch);
    element.querySelector(".slanted").hidden = !hasRoom;
    if (hasRoom) taken.push(x);
  }
}

// Clicks.

function followPointer(plot) {
  // Reading thousands of positions from the page at each move of the pointer would be slow.
  const points = [...plot.querySelectorAll("use")].map((element) => ({
    x: parseFloat(element.getAttribute("x")),
    y: parseFloat(element.getAttribute("y")),
    link: element.closest("a, [data-operation]"), // Null if the page has nothing to show for it.
  }));

  function linkAt(event) {
    if (event.target.matches("use")) return event.target.closest("a, [data-operation]");
    const { left, top, width } = plot.getBoundingClientRect();
    let nearest = null;
    let distance = REACH_PX;
    for (const point of points) {
      const x = pixelOf(point.x, width);
      const away = Math.hypot(left + x - event.clientX, top + point.y - event.clientY);
      if (x >= 0 && x <= width && away < distance) [nearest, distance] = [point, away];
    }
    return nearest?.link;
  }

  plot.addEventListener("pointermove", (event) => plot.classList.toggle("is-at-link", Boolean(linkAt(event))));
  plot.addEventListener("click", (event) => {
    const link = linkAt(event);
    if (!link || link.contains(event.target)) return;
    event.stopImmediatePropagation();
    link.dispatchEvent(new MouseEvent("click", event));
  });
}

// Tells logs.js the time of a click. `isAtLink` says that the click also leads somewhere else.
function announceTime(event) {
  const timeNs = timeAt(shareAt(event.currentTarget, event));
  const isAtLink = Boolean(event.target.closest("a, [data-operation]"));
  document.dispatchEvent(new CustomEvent("timeclick", { detail: { timeNs, isAtLink } }));
}

const layOutAll = () => timelines.forEach(layOut);
document.addEventListener("zoom", layOutAll);
matchMedia("print").addEventListener("change", layOutAll); // Paper has another width, and no observer hears of it.
for (const timeline of timelines) {
  new ResizeObserver(() => layOut(timeline)).observe(timeline);
  timeline.addEventListener("click", announceTime);
}
document.querySelectorAll(".latency-plot").forEach(followPointer);
layOutAll();
