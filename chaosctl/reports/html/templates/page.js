"use strict";
(function () {
  // Steps through a sequence diagram. Later rows fade, and a line shows the state of each node.
  for (const figure of document.querySelectorAll(".stepper")) {
    const steps = [...figure.querySelectorAll(".step")];
    const names = [...figure.querySelectorAll(".heading .name")].map((name) => name.textContent);
    const states = figure.querySelector(".states");
    const hint = states.textContent;
    let current = -1; // Shows all rows.

    function show(position) {
      current = position;
      steps.forEach((step, number) => {
        step.classList.toggle("current", number === current);
        step.classList.toggle("later", current >= 0 && number > current);
      });
      states.replaceChildren(...(current < 0 ? [hint] : JSON.parse(steps[current].dataset.states).flatMap(stateOf)));
    }
    function stateOf(text, number) {
      if (!text && names[number] === "client") return [];
      const name = document.createElement("b");
      name.textContent = names[number];
      return [name, ` ${text || "running"}${number < names.length - 1 ? "; " : ""}`];
    }
    const move = (by) => show(by ? Math.min(steps.length - 1, Math.max(0, current + by)) : -1);

    for (const button of figure.querySelectorAll("button")) {
      button.addEventListener("click", () => move(Number(button.dataset.step)));
    }
    steps.forEach((step, number) => step.addEventListener("click", () => show(number)));
    figure.addEventListener("keydown", (event) => {
      const by = { ArrowDown: 1, ArrowRight: 1, ArrowUp: -1, ArrowLeft: -1, Escape: 0 }[event.key];
      if (by === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      move(by);
    });
  }
})();
