// Keeps the keyboard's focus on the page while its controls are redrawn, hidden and removed.
"use strict";

const FOCUSABLE = "button, input, select, summary, [tabindex='0']";

// The element that had the focus last, the nearest element with an id around it, and its position among the controls there.
let focused = null;

const isShown = (element) => element.isConnected && element.checkVisibility() && !element.closest("[hidden]");
const controlsIn = (home) => [...home.querySelectorAll(FOCUSABLE)].filter(isShown);

function followFocus() {
  addEventListener("focusin", ({ target }) => {
    const home = target.parentElement?.closest("[id]");
    focused = home && { element: target, home, position: controlsIn(home).indexOf(target) };
  });
}

// If the element with the focus is gone, gives the focus to the one in its place, or else to the page's main control.
function keepFocus() {
  if (!focused || isShown(focused.element)) return;
  const neighbours = controlsIn(focused.home);
  const inItsPlace = neighbours[focused.position] ?? neighbours.at(-1);
  const heir = inItsPlace ?? [$("result-verdict"), $("pause"), $("notice")].find(isShown);
  heir?.focus({ preventScroll: true });
}

// The next press of the space bar should stop time, and not repeat the move that was just clicked.
function focusTimeAfterClick(event) {
  const isByPointer = event.detail > 0;
  const wouldRepeat = event.target.closest("#moves :is(button, [type=checkbox]), :is(#faults, #playback, #simulation, #remedies) button, [data-node]");
  if (isByPointer && wouldRepeat && isShown($("pause"))) $("pause").focus({ preventScroll: true });
}
