// Lets the reader choose the part of the run that all plots over time show, by dragging, with keys or with buttons.
//
// Each change is announced as a "zoom" event of the document. Its detail is { fromNs, toNs }, or null for the whole run.
// plots.js and the sequence diagram follow that event.

const timelines = [...document.querySelectorAll(".timeline")];
const endNs = Number(timelines[0].dataset.endNs);

// Reports give times to the millisecond. And a browser cannot lay out more than some ten million pixels.
const MIN_SPAN_NS = Math.min(endNs, Math.max(1e6, endNs / 10_000));
const MIN_DRAG_PX = 6; // A hand that clicks moves less.
const ZOOM_KEYS = { "+": "in", "=": "in", "-": "out", ArrowLeft: "earlier", ArrowRight: "later", 0: "reset", Escape: "reset" };

let view = { fromNs: 0, spanNs: endNs };

// Returns the nearest view that lies within the run, and is not too short.
function viewAround(middleNs, wantedSpanNs) {
  const spanNs = Math.round(clamp(wantedSpanNs, MIN_SPAN_NS, endNs));
  return { fromNs: Math.round(clamp(middleNs - spanNs / 2, 0, endNs - spanNs)), spanNs };
}

function viewAfter(action) {
  const { fromNs, spanNs } = view;
  const middleNs = fromNs + spanNs / 2;
  switch (action) {
    case "in": return viewAround(middleNs, spanNs / 2);
    case "out": return viewAround(middleNs, spanNs * 2);
    case "earlier": return viewAround(middleNs - spanNs / 4, spanNs);
    case "later": return viewAround(middleNs + spanNs / 4, spanNs);
    case "reset": return viewAround(middleNs, endNs);
  }
}

function isShown({ fromNs, spanNs }) {
  return fromNs === view.fromNs && spanNs === view.spanNs;
}

function zoomTo(next) {
  if (isShown(next)) return;
  view = next;
  updateControls();
  const detail = view.spanNs === endNs ? null : { fromNs: view.fromNs, toNs: view.fromNs + view.spanNs };
  document.dispatchEvent(new CustomEvent("zoom", { detail }));
}

function updateControls() {
  // A button that is `disabled` would lose the focus.
  for (const button of document.querySelectorAll("[data-zoom]")) {
    button.setAttribute("aria-disabled", isShown(viewAfter(button.dataset.zoom)));
  }
  const [from, to] = [view.fromNs, view.fromNs + view.spanNs].map((timeNs) => (timeNs / 1e9).toFixed(3));
  for (const output of document.querySelectorAll(".zoom output")) {
    output.textContent = view.spanNs === endNs ? "" : `${from}–${to} s`;
  }
}

// Returns where a pointer is along the axis, from 0 to 1.
function shareAt(timeline, { clientX }) {
  const { left, width } = timeline.querySelector(".backdrop").getBoundingClientRect();
  return clamp((clientX - left) / width, 0, 1);
}

function timeAt(share) {
  return view.fromNs + share * view.spanNs;
}

function clamp(value, lowest, highest) {
  return Math.max(lowest, Math.min(highest, value));
}

function zoomOnDrag(timeline) {
  const selection = timeline.querySelector(".selection");
  let press = null;
  let hasDragged = false;
  const draggedShares = (event) => [shareAt(timeline, press), shareAt(timeline, event)].sort((a, b) => a - b);
  const isFar = (event) => Math.abs(event.clientX - press.clientX) >= MIN_DRAG_PX;

  function cancel() {
    press = null;
    selection.hidden = true;
  }

  timeline.addEventListener("pointerdown", (event) => {
    cancel();
    hasDragged = false;
    if (event.isPrimary && event.button === 0) press = event;
  });
  // The pointer may leave the plot while it drags.
  document.addEventListener("pointermove", (event) => {
    if (event.pointerId !== press?.pointerId) return;
    hasDragged ||= isFar(event);
    const [left, right] = draggedShares(event);
    selection.hidden = !isFar(event);
    selection.style.left = `${100 * left}%`;
    selection.style.width = `${100 * (right - left)}%`;
  });
  document.addEventListener("pointerup", (event) => {
    if (event.pointerId !== press?.pointerId) return;
    const [fromNs, toNs] = draggedShares(event).map(timeAt);
    const isChosen = isFar(event) && toNs > fromNs;
    cancel();
    if (!isChosen) return;
    timeline.focus({ preventScroll: true }); // So that the keys go on from here.
    zoomTo(viewAround((fromNs + toNs) / 2, toNs - fromNs));
  });
  document.addEventListener("pointercancel", cancel); // A finger has begun to scroll the page.
  timeline.addEventListener("dragstart", (event) => event.preventDefault()); // Of a mark that is a link.

  // The browser ends a drag with a click, which the reader did not mean.
  timeline.addEventListener("click", (event) => {
    if (!hasDragged) return;
    hasDragged = false;
    event.preventDefault();
    event.stopPropagation();
  }, { capture: true });
}

function zoomOnKey(event) {
  const action = ZOOM_KEYS[event.key];
  if (!action || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  event.stopPropagation();
  zoomTo(viewAfter(action));
}

for (const timeline of timelines) {
  const controls = timeline.parentElement.querySelector(".zoom");
  controls.hidden = false;
  timeline.classList.add("is-zoomable");
  zoomOnDrag(timeline);
  timeline.addEventListener("keydown", zoomOnKey);
  controls.addEventListener("keydown", zoomOnKey);
  for (const button of controls.querySelectorAll("button")) {
    button.onclick = () => zoomTo(viewAfter(button.dataset.zoom));
  }
}
updateControls();
