// Filters the merged logs of logs.html.j2, and goes to the time that the reader clicks elsewhere on the page.
(function () {
  const section = document.getElementById("logs"), frame = section.querySelector(".rows");
  const [search, nodes, routine, count] = ["[type=search]", "select", "[type=checkbox]", "output"].map((part) => section.querySelector(part));
  const rows = [...frame.children].map((element) => ({
    element,
    time: Number(element.dataset.ns),
    node: element.children[1].textContent, // Empty for a fault or the violation, which no filter hides.
    text: element.children[2].textContent.toLowerCase(),
    isRoutine: element.classList.contains("is-routine"),
  }));
  const lines = rows.filter((row) => row.node);
  const cursor = Object.assign(document.createElement("p"), { className: "cursor" });
  let cursorTime = null;

  function filter() {
    const text = search.value.toLowerCase();
    for (const line of lines) {
      const isWanted = text ? line.text.includes(text) : routine.checked || !line.isRoutine;
      line.element.hidden = !isWanted || (nodes.selectedIndex > 0 && line.node !== nodes.value);
    }
    const shown = lines.filter((line) => !line.element.hidden);
    count.textContent = `${shown.length.toLocaleString("en")} of ${lines.length.toLocaleString("en")} lines`;
    const next = shown.find((line) => line.time >= cursorTime) ?? shown.at(-1);
    if (text && next) scrollTo(next.element);
    else if (cursorTime !== null) scrollTo(cursor);
  }

  function scrollTo(element) {
    frame.scrollTop = element.offsetTop - frame.clientHeight / 3;
  }

  function moveCursor(time) {
    cursorTime = time;
    cursor.textContent = `▼ ${(time / 1e9).toFixed(3)} s`;
    frame.insertBefore(cursor, rows.find((row) => row.time >= time)?.element ?? null);
    scrollTo(cursor);
  }

  function goTo(time) {
    moveCursor(time);
    section.scrollIntoView({ block: "nearest" });
    frame.focus({ preventScroll: true });
  }

  for (const control of [search, nodes, routine]) control.oninput = control.onchange = filter;
  routine.checked = lines.every((line) => line.isRoutine);
  filter();
  const first = frame.querySelector(".is-quoted, .is-violation");
  if (first) scrollTo(first);

  for (const quote of document.querySelectorAll("[data-log-time-ns]")) {
    quote.onclick = (event) => {
      event.preventDefault();
      [search.value, nodes.value] = ["", ""];
      filter();
      goTo(Number(quote.dataset.logTimeNs));
    };
  }

  // An entry of the timeline opens or draws something where it is. So only its link takes the reader away from it.
  for (const entry of document.querySelectorAll("[data-time-ns]")) {
    const time = Number(entry.dataset.timeNs), label = entry.querySelector(":scope > summary") ?? entry;
    const link = Object.assign(document.createElement("a"), { href: "#logs", className: "to-logs", ariaLabel: "logs at this time" });
    link.onclick = (event) => (event.preventDefault(), event.stopPropagation(), goTo(time));
    label.addEventListener("click", ({ target }) => (target.closest("summary, button") ? moveCursor : goTo)(time));
    label.append(link);
  }

  // plots.js reports a click on a plot. One at a link leads elsewhere, so the page must not scroll to the logs.
  document.addEventListener("timeclick", ({ detail }) => (detail.isAtLink ? moveCursor : goTo)(detail.timeNs));
})();
