// Connects the sequence diagrams of a page with what is outside them: the timeline, the lists and the plot.
// page.py puts it into one scope with the files diagram*.js.

const figures = [...document.querySelectorAll(".stepper")].map((root) => new Figure(root));
const figure = figures.find(({ root }) => root.dataset.log);

function showOperation({ dataset }, button) {
  const [operation, ...times] = dataset.operation.split(" ").map(Number);
  figure.showOperation(operation, times, button);
}

if (figure) {
  for (const line of document.querySelectorAll("[data-time]")) {
    line.onclick = (event) => {
      event.stopPropagation(); // The line around this button leads to the logs.
      figure.showTime(Number(line.dataset.time), line);
    };
  }

  for (const button of document.querySelectorAll("button[data-operation]")) {
    button.onclick = () => showOperation(button, button);
  }

  // plots.js sends a click near a point on to that point.
  document.getElementById("operations")?.addEventListener("click", ({ target }) => {
    const point = target.closest("[data-operation]");
    if (point) showOperation(point, null);
  });

  // A mark links to its entry in a list. If the page can draw that entry, the mark does so at once.
  document.querySelector(".latency-plot")?.addEventListener("click", (event) => {
    const entry = event.target.closest("a")?.getAttribute("href");
    const button = entry && document.querySelector(`${entry} button`);
    if (!button) return;
    event.preventDefault();
    button.click();
  });

  document.addEventListener("zoom", ({ detail }) => {
    if (detail) figure.showSpan(detail.fromNs, detail.toNs);
    else figure.showFirst();
  });
}
