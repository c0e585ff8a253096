// Tells the player which moves a control drops, before and after it does, and takes the picture back with each Undo (undo.py).
"use strict";

// For each change of the moves, the values that the cells had shown before it (data.js).
const pastsBeforeChanges = [];

const countOfMoves = (count, kind = "") => `${count} ${kind}${count === 1 ? "move" : "moves"}`;

function warningOfDroppedMoves() {
  if (frame.later_moves) {
    return `You have gone back before ${countOfMoves(frame.later_moves, "later ")}. A new move drops the later moves, and Undo brings them back.`;
  }
  return frame.dropped_moves ? `You have dropped ${countOfMoves(frame.dropped_moves)}. Undo brings back what you dropped.` : "";
}

// No Undo follows the end, so the player is asked before it drops moves.
async function finish() {
  await lastPost;
  const { later_moves } = await (await fetch("frame")).json(); // The last step back may be newer than the picture.
  if (!later_moves) return post("finish");
  $("question-text").textContent = `You have gone back in time. If you finish here, the file will lack ${countOfMoves(later_moves, "later ")}.`;
  if (!frame.is_paused) post("time", { action: "pause" });
  $("question").showModal();
}

// Keeps what the picture marks as overwritten in line with the history, when the load or an Undo swaps that.
function followChanges(before) {
  if (!before) return;
  for (let change = before.changes; change < frame.changes; change++) pastsBeforeChanges[change] = structuredClone(pasts.game);
  if (frame.changes < before.changes) pasts.game = pastsBeforeChanges[frame.changes] ?? new Map();
  else if (frame.changes > before.changes && frame.has_load && !before.has_load) pasts.game = new Map();
}
