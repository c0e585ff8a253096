// Draws the past of a game: what each node has served, and the timeline.
"use strict";

const LANE = { width: 330, left: 36, height: 19 };

function drawLanes(svg) {
  const names = [...places.keys()], startNs = Math.max(0, frame.now_ns - setup.span_ns);
  const x = (ns) => LANE.left + ((LANE.width - LANE.left - 4) * Math.max(0, ns - startNs)) / setup.span_ns;
  const bar = (kind, name, left, width, top, height) =>
    add(svg, "rect", { class: kind, x: left, width, y: names.indexOf(name) * LANE.height + top, height });
  const bottom = names.length * LANE.height;
  svg.setAttribute("viewBox", `0 0 ${LANE.width} ${bottom + 16}`);
  names.forEach((name, number) => {
    add(svg, "text", { x: 0, y: number * LANE.height + 12 }, name);
    bar("lane", name, LANE.left, LANE.width - LANE.left, 0, 16);
  });
  for (const [name, kind, fromNs, toNs] of picture.periods) {
    const [top, height] = { leads: [0, 3], cut: [13, 3] }[kind] ?? [3, 10];
    bar(kind, name, x(fromNs), x(toNs) - x(fromNs), top, height);
  }
  for (const [name, timeNs, isServed] of picture.outcomes) {
    if (places.has(name)) bar(isServed ? "served" : "unserved", name, x(timeNs) - 3, 3, ...(isServed ? [5, 6] : [3, 10]));
  }
  add(svg, "rect", { x: x(frame.now_ns), width: 1, y: 0, height: bottom - 3 });
  const stepNs = setup.span_ns / 4;
  for (let ns = Math.ceil(startNs / stepNs) * stepNs; x(ns) < LANE.width - 25; ns += stepNs) {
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
