// The keys of the page. A key acts on what has the focus, and is a shortcut only if that has no use for it.
"use strict";

const MAX_NODE_KEYS = 9;

function pressKey(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || !frame || frame.is_over || $("question").open) return;
  const action = actionOfKey(event);
  const isStepping = [$("step"), $("back")].some((button) => button === event.target || button.dataset.key === event.key);
  const isBusy = postsInFlight > 0 || Boolean(frame.waits_for);
  if (event.repeat && (isBusy || !isStepping)) {
    // A key that is held down must not make its move again, or queue steps that go on after its release.
    if (action || event.key === "Enter") event.preventDefault();
  } else if (action) {
    event.preventDefault();
    action();
  }
}

// Returns what a key does, or null if the browser handles it.
function actionOfKey({ key, target }) {
  if (key === "Escape") return closeTopmost;
  if (key === "Enter" && target.closest("#value")) return send;
  if (target.closest("#value")) return null;
  if (key === "Enter" && target.matches("[type=checkbox]")) return () => target.click();
  if ([" ", "Enter"].includes(key) && target.closest("button, summary, [type=checkbox]")) return null;
  // A list would jump to the option that starts with a character, so that `r` could choose "real time".
  const isTypedInList = key.length === 1 && target.matches("select");
  return shortcutOf(key) ?? (isTypedInList ? () => {} : null);
}

function shortcutOf(key) {
  const node = /^[1-9]$/.test(key) && setup.nodes[key - 1];
  if (node && isShown($("moves"))) return () => choose(node);
  const button = [...document.querySelectorAll("[data-key]")].find((each) => each.dataset.key === key);
  return button && isShown(button) ? () => button.click() : null;
}

function closeTopmost() {
  if (isShown($("message"))) closeMessage();
  else if (frame.comparison) $("close-cure").click();
  else if (chosen.size) for (const name of chosen) choose(name);
  else showHint(false);
}
