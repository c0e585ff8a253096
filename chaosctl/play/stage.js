// Where things stand on the stage, in its SVG units: nodes, their cards, and the labels of messages. page.js draws them.
"use strict";

const STAGE = { width: 1000, height: 560, card: 272, radius: 23, top: 185 }; // The clients' card is above `top`.
const MARGIN = 14;
const MIDDLE = { x: STAGE.width / 2, y: (STAGE.top + STAGE.height) / 2 };
// How far from the middle the centre of a node may be.
const REACH = { x: MIDDLE.x - STAGE.card - STAGE.radius - MARGIN, y: (STAGE.height - STAGE.top) / 2 - STAGE.radius - MARGIN };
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

// Returns a spot for each node: its centre, its `column` (LEFT or RIGHT), its `side`, and the place of its card.
function spotsOf(sides) {
  const spots = sides.length > 1 ? spotsApart(sides) : spotsOnArcs(sides[0]);
  // A column has room for only a few cards, so a large side may have some of its cards in the other one.
  const byColumn = spots.toSorted((one, other) => one.column - other.column || one.x - other.x);
  const leftNodes = spots.filter(({ column }) => column === LEFT).length;
  const leftCards = Math.max(leftNodes, spots.length - leftNodes) <= MAX_CARDS ? leftNodes : Math.ceil(spots.length / 2);
  const rows = Math.max(leftCards, spots.length - leftCards), isRoomy = rows < MAX_CARDS;
  const height = Math.min(300, (STAGE.height - (isRoomy ? 80 : 0)) / rows);
  for (const [column, members] of [[LEFT, byColumn.slice(0, leftCards)], [RIGHT, byColumn.slice(leftCards)]]) {
    members.sort((one, other) => one.side - other.side || Math.round(one.y - other.y)).forEach((spot, row) => {
      spot.card = { column, height, isRoomy, y: STAGE.height - (rows * height) / 2 + (row - (members.length - 1) / 2) * height };
    });
  }
  return spots;
}

// A whole cluster stands on two arcs, with the clients at the top between them.
function spotsOnArcs(names) {
  const rows = Math.ceil(names.length / 2), spacing = Math.min(268, (2 * REACH.y) / (rows - 1));
  return names.map((name, number) => {
    const column = number < rows ? LEFT : RIGHT, size = column === LEFT ? rows : names.length - rows;
    const fromMiddle = (number % rows) - (size - 1) / 2; // In rows.
    const x = MIDDLE.x + column * REACH.x * Math.cos((2.3 * fromMiddle) / rows);
    return { name, column, side: 0, x, y: MIDDLE.y + fromMiddle * spacing };
  });
}

// Each side of a partition gathers on an ellipse at the left or the right edge. Several at one edge share its height.
function spotsApart(sides) {
  const left = [], right = [];
  for (const side of sides) (left.flat().length <= right.flat().length ? left : right).push(side);
  const spots = [], margin = STAGE.radius + MARGIN;
  for (const [column, members] of [[LEFT, left], [RIGHT, right]]) {
    let top = STAGE.top;
    for (const side of members) {
      const height = ((STAGE.height - STAGE.top) * side.length) / members.flat().length;
      const halfWidth = side.length > 2 ? SIDE_HALF_WIDTH : 0;
      const halfHeight = Math.max(0, Math.min(height / 2 - margin, SIDE_HALF_WIDTH * (side.length - 1)));
      side.forEach((name, number) => {
        const angle = (2 * Math.PI * number) / side.length;
        const x = MIDDLE.x + column * (REACH.x - halfWidth) - halfWidth * Math.sin(angle);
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
  return Math.max(4, Math.min(STAGE.radius, Math.min(...distances) / 2 - 6));
}

// A box has a centre, a `width` and a `height`.
const squareAround = ({ x, y }, radius) => ({ x, y, width: 2 * radius, height: 2 * radius });
const overlaps = (one, other) =>
  Math.abs(one.x - other.x) < (one.width + other.width) / 2 && Math.abs(one.y - other.y) < (one.height + other.height) / 2;

// Returns the nearest box for the label of a message that lies between the cards and covers none of `taken`, if any.
function labelBox(dot, width, taken) {
  const beside = width / 2 + MARGIN, room = MIDDLE.x - STAGE.card - width / 2;
  const boxes = [];
  for (const rows of [-1, 1, 0, -2, 2]) {
    for (const shift of [0, beside, -beside]) {
      const x = Math.max(MIDDLE.x - room, Math.min(MIDDLE.x + room, dot.x + shift));
      boxes.push({ x, y: dot.y + rows * LABEL_HEIGHT, width, height: LABEL_HEIGHT });
    }
  }
  return boxes.find((box) => box.y < STAGE.height - LABEL_HEIGHT / 2 && !taken.some((each) => overlaps(box, each)));
}
