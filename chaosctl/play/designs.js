// Draws the switch between the game as it was played and the other designs, and compares their results.
"use strict";

function drawComparison(table) {
  if (!frame.comparison) return;
  const { remedy, rows, note, start_ns, end_ns } = frame.comparison;
  for (const [label, ...results] of [["", "as played", remedy], ...rows]) {
    const row = add(table, "tr");
    add(row, "th", {}, label);
    for (const result of results) add(row, label ? "td" : "th", {}, result);
  }
  $("cure-note").textContent = note;
  Object.assign($("moment"), { min: start_ns / 1e9, max: end_ns / 1e9 });
}

// The switch between the game as it was played and the other designs. It appears when there is something to compare.
function drawRemedies() {
  const isWorthIt = frame.comparison || isMet || !setup.challenge || frame.forecast?.verdict === "fail" || $("all-moves").checked;
  const names = isWorthIt && (frame.has_moves || frame.comparison) && frame.remedies.length ? ["", ...frame.remedies] : [];
  const shown = frame.comparison?.shows_remedy ? frame.comparison.remedy : "";
  redraw("remedies", [names, shown], (line) => {
    if (names.length) add(line, "small", {}, "Your moves");
    for (const name of names) {
      const button = add(line, "button", { "aria-current": name === shown }, name || "as played");
      if (name !== shown) button.onclick = () => post("time", { action: "cure", name });
    }
  });
  $("cure").hidden = $("replay").hidden = !frame.comparison;
  $("moves").hidden = $("notice").hidden = Boolean(frame.comparison);
  redraw("comparison", frame.comparison, drawComparison);
  // A frame from before the player has moved the slider would pull it back.
  if (!isSliding && frameAskedMs > slidUntilMs && !$("moment").matches(":active")) $("moment").value = frame.now_ns / 1e9;
}
