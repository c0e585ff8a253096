// Where things stand on the stage: nodes, their cards, and the labels of messages. cluster.js draws them.
// The unit is a pixel. A `stage` has a `width` and a `height`, and is never scaled, so its text keeps its size on any screen.
"use strict";

const RADIUS = 23; // Of a node, if there is room.
const MARGIN = 14;
const TOP = 24; // Messages of the clients start at the upper edge, and need some way to the nearest node.
const SIDE_HALF_WIDTH = 55;
const MAX_CARDS = 4;
const LABEL_HEIGHT = 18;
const LEFT = -1, RIGHT = 1;

const distance = (one, other) => Math.hypot(one.x - other.x, one.y - other.y);
const isCut = (cuts, one, other) => cuts.some((cut) => cut.includes(one) && cut.includes(other));

// Returns the groups of nodes that intact links connect, the largest first.
function sidesOf(names, cuts) {
  const sides = [], left = new Set(names);
  for (const first of left) {
    const side = new Set([first]);
    for (const member of side) {
      left.delete(member);
      for (const other of left) if (!isCut(cuts, member, other)) side.add(other);
    }
    sides.push(names.filter((name) => side.has(name)));
  }
  return sides.sort((one, other) => other.length - one.length);
}

// Returns the height at which a stage has room for its nodes, even if all but one are on the same side of a partition.
const leastHeight = (nodeCount) => TOP + 2 * (RADIUS + MARGIN) + Math.max(3, nodeCount - 1) * 2 * RADIUS;

// Returns a spot for each node: its centre, its `column` (LEFT or RIGHT), and its `side`.
const spotsOf = (stage, sides) => (sides.length > 1 ? spotsApart(stage, sides) : spotsOnArcs(stage, sides[0]));

// Returns the names of the nodes whose cards are in the left and in the right column, from the top.
// A column has room for only a few cards, so a large side may have some of its cards in the other one.
function cardColumns(spots) {
  const byColumn = spots.toSorted((one, other) => one.column - other.column || one.x - other.x);
  const leftNodes = spots.filter(({ column }) => column === LEFT).length;
  const leftCards = Math.max(leftNodes, spots.length - leftNodes) <= MAX_CARDS ? leftNodes : Math.ceil(spots.length / 2);
  const fromTop = (one, other) => one.side - other.side || Math.round(one.y - other.y);
  return [byColumn.slice(0, leftCards), byColumn.slice(leftCards)].map((members) => members.sort(fromTop).map(({ name }) => name));
}

// Returns how far from the middle the centre of a node may be.
const reachOf = ({ width, height }) => ({ x: width / 2 - RADIUS - MARGIN, y: (height - TOP) / 2 - RADIUS - MARGIN });

// A whole cluster stands on two arcs, with the clients at the top between them.
function spotsOnArcs(stage, names) {
  const reach = reachOf(stage), rows = Math.ceil(names.length / 2);
  const spacing = Math.min(1.4 * reach.x, (2 * reach.y) / (rows - 1)); // Four nodes make about a square.
  return names.map((name, number) => {
    const column = number < rows ? LEFT : RIGHT, size = column === LEFT ? rows : names.length - rows;
    const fromMiddle = (number % rows) - (size - 1) / 2; // In rows.
    const x = stage.width / 2 + column * reach.x * Math.cos((2.3 * fromMiddle) / rows);
    return { name, column, side: 0, x, y: (TOP + stage.height) / 2 + fromMiddle * spacing };
  });
}

// Each side of a partition gathers on an ellipse at the left or the right edge. Several at one edge share its height.
function spotsApart(stage, sides) {
  const left = [], right = [];
  for (const side of sides) (left.flat().length <= right.flat().length ? left : right).push(side);
  const spots = [], reach = reachOf(stage);
  const widest = Math.min(SIDE_HALF_WIDTH, reach.x / 4); // The middle half of the stage stays free.
  for (const [column, members] of [[LEFT, left], [RIGHT, right]]) {
    let top = TOP;
    for (const side of members) {
      const height = ((stage.height - TOP) * side.length) / members.flat().length;
      const halfWidth = side.length > 2 ? widest : 0;
      const halfHeight = Math.max(0, Math.min(height / 2 - RADIUS - MARGIN, SIDE_HALF_WIDTH * (side.length - 1)));
      side.forEach((name, number) => {
        const angle = (2 * Math.PI * number) / side.length;
        const x = stage.width / 2 + column * (reach.x - halfWidth) - halfWidth * Math.sin(angle);
        spots.push({ name, column, side: sides.indexOf(side), x, y: top + height / 2 - halfHeight * Math.cos(angle) });
      });
      top += height;
    }
  }
  return spots;
}

// Returns the radius at which no two nodes touch.
function radiusFor(spots) {
  const distances = spots.flatMap((one) => spots.filter((other) => other !== one).map((other) => distance(one, other)));
  return Math.max(4, Math.min(RADIUS, Math.min(...distances) / 2 - 6));
}

// A box has a centre, a `width` and a `height`.
const squareAround = ({ x, y }, radius) => ({ x, y, width: 2 * radius, height: 2 * radius });
const overlaps = (one, other) =>
  Math.abs(one.x - other.x) < (one.width + other.width) / 2 && Math.abs(one.y - other.y) < (one.height + other.height) / 2;

// Returns the nearest box for the label of a message that lies on the stage and covers none of `taken`, if any.
function labelBox(stage, dot, width, taken) {
  const beside = width / 2 + MARGIN;
  const boxes = [];
  for (const rows of [-1, 1, 0, -2, 2]) {
    for (const shift of [0, beside, -beside]) {
      const x = Math.max(width / 2, Math.min(stage.width - width / 2, dot.x + shift));
      boxes.push({ x, y: dot.y + rows * LABEL_HEIGHT, width, height: LABEL_HEIGHT });
    }
  }
  const isOnStage = (box) => width <= stage.width && box.y > LABEL_HEIGHT / 2 && box.y < stage.height - LABEL_HEIGHT / 2;
  return boxes.find((box) => isOnStage(box) && !taken.some((each) => overlaps(box, each)));
}
