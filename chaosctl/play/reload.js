// Lets the page outlast a reload: the tab stores what only the page knows, and offline.js serves the result after chaosctl has exited.
"use strict";

const STORED_SWITCHES = ["all-moves"];
const STORED_LISTS = ["operations", "steps", "commands"];

function storeView() {
  const view = {
    switches: STORED_SWITCHES.map((id) => $(id).checked),
    lists: STORED_LISTS.map((id) => $(id).value),
    showsHint: !$("hint").hidden,
    chosen: [...chosen],
    typedKey,
    typed: valueInputs().map(({ value, defaultValue }) => (value === defaultValue ? null : value)),
  };
  unlessForbidden(() => sessionStorage.setItem(location.pathname, JSON.stringify(view)));
}

// Call it once the lists have their options, and before the first picture is drawn.
async function restoreView() {
  const view = await unlessForbidden(() => JSON.parse(sessionStorage.getItem(location.pathname)));
  addEventListener("pagehide", storeView);
  if (!view) return;
  STORED_SWITCHES.forEach((id, number) => ($(id).checked = view.switches[number]));
  STORED_LISTS.forEach((id, number) => ($(id).value = view.lists[number]));
  showHint(view.showsHint);
  for (const name of view.chosen) chosen.add(name);
  typedKey = view.typedKey;
  drawValue();
  for (const [number, input] of valueInputs().entries()) {
    if (typeof view.typed[number] === "string") input.value = view.typed[number];
  }
}

// Copies the page's files into the browser's cache. That cannot wait for the end, because chaosctl then exits at once.
function cachePage() {
  const files = [...document.querySelectorAll("script, [rel=stylesheet]")].map((each) => each.src ?? each.href);
  return unlessForbidden(async () => {
    await (await caches.open(location.pathname)).addAll([".", "setup", ...files]);
    await navigator.serviceWorker.register("offline.js");
  });
}

function cacheLastFrame() {
  return unlessForbidden(async () => (await caches.open(location.pathname)).put("frame", Response.json(frame)));
}

// A browser may forbid a page to store anything. The game then goes on, and only a reload restores less.
async function unlessForbidden(useStorage) {
  try {
    return await useStorage();
  } catch {
    return null;
  }
}
