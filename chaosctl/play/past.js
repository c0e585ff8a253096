// Draws the past of a game: what each node has served, and the timeline.
"use strict";

const LANE_HEIGHT = 19;

// Times are shares of the width, and all else is in pixels, so that the text keeps its size. The names stand in the margin.
function drawLanes(svg) {
  const names = [...places.keys()], startNs = Math.max(0, frame.now_ns - setup.span_ns);
  const percent = (ns) => (100 * Math.max(0, ns - startNs)) / setup.span_ns;
  const x = (ns) => `${percent(ns)}%`;
  const bar = (kind, name, left, width, top, height) =>
    add(svg, "rect", { class: kind, x: left, width, y: names.indexOf(name) * LANE_HEIGHT + top, height });
  const bottom = names.length * LANE_HEIGHT;
  svg.setAttribute("height", bottom + 16);
  svg.style.setProperty("--longest-name", `${Math.max(...names.map((name) => name.length))}ch`);
  names.forEach((name, number) => {
    add(svg, "text", { class: "name", x: -6, y: number * LANE_HEIGHT + 12 }, name);
    bar("lane", name, 0, "100%", 0, 16);
  });
  for (const [name, kind, fromNs, toNs] of picture.periods) {
    const [top, height] = { leads: [0, 3], cut: [13, 3] }[kind] ?? [3, 10];
    bar(kind, name, x(fromNs), `${percent(toNs) - percent(fromNs)}%`, top, height);
  }
  for (const [name, timeNs, isServed] of picture.outcomes) {
    if (places.has(name)) bar(isServed ? "served" : "unserved", name, x(timeNs), 3, ...(isServed ? [5, 6] : [3, 10]));
  }
  add(svg, "rect", { x: x(frame.now_ns), width: 1, y: 0, height: bottom - 3 });
  const stepNs = setup.span_ns / 4, lastNs = startNs + setup.span_ns - stepNs / 2; // The last label needs room too.
  for (let ns = Math.ceil(startNs / stepNs) * stepNs; ns < lastNs; ns += stepNs) {
    add(svg, "text", { x: x(ns), y: bottom + 12 }, `${ns / 1e9} s`);
  }
}

function drawTimeline(list) {
  for (const [timeNs, text, kind] of [...picture.timeline].reverse()) {
    const line = add(list, "li", { class: kind });
    add(line, "time", {}, seconds(timeNs));
    add(line, "span", {}, text);
  }
}
