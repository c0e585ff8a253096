// Tells the player which moves a control drops, before and after it does (undo.py).
"use strict";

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
