// Draws how a game turns out: the verdict so far, and the result.
"use strict";

function hint() {
  if (setup.challenge) return "";
  if (setup.has_leader) return "Try this: crash the leader, or isolate it.";
  return "Try this: isolate a node for a while, and watch whether its requests succeed.";
}

// On real processes, nothing is foreseen: the page has only what the checks have found so far.
function headline(verdict) {
  if (!setup.speeds.length) return frame.is_over ? `${verdict.toUpperCase()}. ` : "Found so far: ";
  return `If you ${frame.faults.length ? "heal and " : ""}finish: ${verdict.toUpperCase()}. `;
}

function drawForecast(line) {
  line.className = frame.forecast?.verdict ?? "";
  if (frame.forecast) {
    const { verdict, answer } = frame.forecast;
    add(line, "b", {}, headline(verdict));
    add(line, "span", {}, answer);
  } else if (frame.has_moves && setup.speeds.length) {
    line.textContent = "Computing the verdict ...";
  } else {
    const when = setup.speeds.length ? "After each move, this line says" : "When you finish, chaosctl says";
    line.textContent = `${hint()} ${when} whether the system's guarantees held. ${setup.limits} A game lasts at most ${setup.max_length_ns / 1e9} s on its clock.`;
  }
}

// Puts the place for the result above the last picture, which can then only be read.
function drawEnd() {
  $("board").hidden = !frame.picture; // The game has ended before its last move was simulated.
  if (!$("result").hidden) return;
  $("result").hidden = false;
  document.body.classList.add("is-over");
  chosen.clear();
  closeMessage();
  scrollTo(0, 0);
}

function drawResult({ verdict, report, file, command, answer, note }) {
  drawEnd();
  $("result").className = verdict;
  $("result-verdict").textContent = verdict;
  $("result-why").textContent = answer;
  $("result-note").textContent = note;
  // The report of an unknown verdict gives advice about the file, so the player first gets only the reason.
  Object.assign($("full-report"), { hidden: false, open: verdict !== "UNKNOWN" });
  $("report").textContent = report;
  $("saved").hidden = !file;
  $("command").textContent = command;
  $("file").textContent = file;
}
