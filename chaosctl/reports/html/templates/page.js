"use strict";
// Zooms and pans the pictures of messages. All text is set by the template, not here.
(function () {
  function zoom(svg, factor, pan) {
    const height = Number(svg.dataset.height);
    const [x, , width] = svg.getAttribute("viewBox").split(" ").map(Number);
    const next = factor === 0 ? 1000 : Math.min(1000, Math.max(10, width * factor));
    const left = factor === 0 ? 0 : Math.min(1000 - next, Math.max(0, x + (width - next) / 2 + pan * width));
    svg.setAttribute("viewBox", [left, 0, next, height].join(" "));
    // Time alone is stretched: lanes keep their height, and words are drawn back to their own shape.
    svg.setAttribute("preserveAspectRatio", "none");
    svg.style.height = (height * svg.clientWidth) / 1000 + "px";
    for (const text of svg.querySelectorAll("text, circle, .cross")) {
      if (text.classList.contains("name")) text.setAttribute("x", left + (4 * next) / 1000);
      text.style.transformBox = "fill-box";
      text.style.transformOrigin = text.classList.contains("name") ? "left" : "center";
      text.style.transform = "scaleX(" + next / 1000 + ")";
    }
  }

  for (const button of document.querySelectorAll("button[data-for]")) {
    const svg = document.getElementById(button.dataset.for);
    button.addEventListener("click", () => zoom(svg, Number(button.dataset.zoom ?? 1), Number(button.dataset.pan ?? 0)));
  }
  const keys = { "+": [0.5, 0], "=": [0.5, 0], "-": [2, 0], ArrowLeft: [1, -0.25], ArrowRight: [1, 0.25], 0: [0, 0] };
  for (const svg of document.querySelectorAll("svg.lamport")) {
    svg.addEventListener("keydown", (event) => {
      if (!(event.key in keys) || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      zoom(svg, ...keys[event.key]);
    });
  }
  // The operation that contradicts the others is the last one: it must be in view, also when its picture is unfolded.
  function showEnds() {
    for (const box of document.querySelectorAll(".scroll")) box.scrollLeft = box.scrollWidth;
  }
  for (const folded of document.querySelectorAll("details")) folded.addEventListener("toggle", showEnds);
  showEnds();
})();
