// A figure shows some rows of a sequence diagram, and lets the reader step through them. The rows are those that
// Python chose, or a part of the log.

const MIN_SPACING = 80, MAX_SPACING = 260; // In pixels, between lifelines.
const HEADING_PADDING = 15; // In pixels, on both sides together, as in page.css.
const PLAY_MS = 900; // Per row.

class Figure {
  constructor(root) {
    this.root = root;
    this.part = (selector) => root.querySelector(selector);
    this.frame = this.part(".wide");
    this.isWanted = (row) => !this.isFilteredOut(row);
    this.first = JSON.parse(root.dataset.diagram);
    const actions = {
      play: () => (this.timer ? this.pause() : this.play()),
      back: () => this.move(-1),
      step: () => this.move(1),
      all: () => this.showAll(),
      first: () => this.showFirst(),
      origin: () => this.origin.focus(),
      operation: () => this.showOperation(this.current.operation),
      time: () => this.showTime(this.current.time_ns),
    };
    for (const button of root.querySelectorAll("[data-action]")) button.onclick = actions[button.dataset.action];
    for (const filter of root.querySelectorAll(".controls input")) filter.onchange = () => this.draw();
    // A handler that is assigned to `onkeydown` cancels the key whenever it returns false, which traps the keyboard.
    this.part("figure").addEventListener("keydown", (event) => this.onKey(event));
    this.showFirst();
    new ResizeObserver(() => this.room !== this.frame.clientWidth && this.draw()).observe(root);
  }

  isFilteredOut(row) {
    if (this.diagram === this.first || row.is_asked) return false;
    if (row.is_periodic) return !this.part(".heartbeats input").checked;
    if (this.isOneOperation || !isOfOperation(row, this.diagram)) return false;
    return !this.part(".operations input").checked;
  }

  // `chosen` also has the rows that the filters hide, and `rows` has what is drawn.
  show(diagram, chosen, title) {
    this.pause();
    Object.assign(this, { diagram, chosen: [...chosen], current: null, statesWidth: 0 });
    this.part(".title").textContent = title;
    this.part(".caption").textContent = diagram.caption;
    this.offer(".heartbeats", diagram !== this.first && diagram.rows.some((row) => row.is_periodic));
    const mayHideOperations = diagram !== this.first && !this.isOneOperation;
    this.offer(".operations", mayHideOperations && diagram.lifelines.some((lifeline) => lifeline.is_client));
    this.offer("[data-action=first]", diagram !== this.first);
    this.draw();
    this.frame.scrollTo(0, 0);
  }

  // Shows or hides a control. A hidden one would take the focus with it.
  offer(selector, isOffered) {
    const control = this.part(selector);
    if (!isOffered && control.contains(document.activeElement)) this.frame.focus({ preventScroll: true });
    control.hidden = !isOffered;
  }

  showFirst() {
    this.choose(null);
    this.show(this.first, this.first.rows, "");
  }

  // Marks the button that has chosen the rows, if one has. Returns the number of this choice.
  choose(origin) {
    this.origin?.removeAttribute("aria-current");
    origin?.setAttribute("aria-current", "true");
    this.origin = origin;
    this.offer("[data-action=origin]", false);
    return (this.choice = (this.choice ?? 0) + 1);
  }

  // Shows the rows and the title that `partOf` finds in the log, unless the reader chooses again while it is unpacked.
  async showPartOfLog(partOf, origin, { isOneOperation = false } = {}) {
    const choice = this.choose(origin);
    const log = await (this.log ??= unpackLog(this.root.dataset.log));
    if (choice !== this.choice) return;
    Object.assign(this, { diagram: log, isOneOperation }); // `isWanted` depends on them.
    this.show(log, ...partOf(log));
  }

  async showTime(time, line) {
    const title = line ? wordsOf(line) : `All around ${seconds(time)}`;
    const fact = line?.dataset.kind ? factOf(line) : null;
    await this.showPartOfLog((log) => [rowsAround(log, time, fact, this.isWanted), title], line);
    this.bringIntoSight();
  }

  async showOperation(operation, times = [], button = null) {
    await this.showPartOfLog((log) => {
      const [request, rows] = rowsOfOperation(log, operation, times);
      return [rows, request ? `One operation: ${request.text}` : "One operation"];
    }, button, { isOneOperation: true });
    this.bringIntoSight();
  }

  // The reader is at the plot, and stays there.
  showSpan(from, to) {
    const title = `From ${seconds(from)} to ${seconds(to)}`;
    this.showPartOfLog((log) => [rowsBetween(log, from, to, this.isWanted), title], null);
  }

  // The focus goes along, or the keys would act on something out of sight. A button leads back.
  bringIntoSight() {
    const { top, bottom } = this.part(".controls").getBoundingClientRect();
    const isFar = top < 0 || bottom > innerHeight / 2;
    if (isFar) this.part(".controls").scrollIntoView();
    this.scrollToRow(this.rows.find((row) => row.is_asked) ?? this.rows.find((row) => !isFold(row)));
    if (this.origin && isWithinWindow(this.origin)) return;
    this.offer("[data-action=origin]", Boolean(this.origin));
    this.frame.focus({ preventScroll: true });
  }

  // On a phone, the words of a row may lie far to the right, or below the window.
  scrollToRow(row) {
    this.groups.get(row)?.querySelector(".backing").scrollIntoView({ block: "nearest", inline: "nearest" });
  }

  open(fold) {
    this.chosen = this.chosen.flatMap((row) => (row === fold ? opened(fold, this.isWanted) : [row]));
    this.draw();
    this.frame.focus({ preventScroll: true });
  }

  onKeyOfFold(event, fold) {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    this.open(fold);
  }

  // Where the diagram has no further row, a key scrolls as usual. So do left and right, if there is more to the side.
  onKey(event) {
    if (event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (event.key === "Escape") return this.showAll();
    const sideways = this.part(".sideways").hidden ? { ArrowRight: 1, ArrowLeft: -1 } : {};
    const by = { ArrowDown: 1, ArrowUp: -1, ...sideways }[event.key];
    if (by && this.move(by)) event.preventDefault();
  }

  draw() {
    const { lifelines, wall } = this.diagram, frame = this.frame;
    const [focusedRow] = [...(this.groups ?? [])].find(([, group]) => group === document.activeElement) ?? [];
    this.rows = wantedRows(this.chosen, this.isWanted);
    // The table of states takes the room that it needs. If too little remains, it goes below the diagram.
    this.root.style.setProperty("--states-width", `${this.statesWidth}px`);
    this.root.classList.remove("is-stacked");
    const minSpacing = minSpacingOf(lifelines);
    this.root.classList.toggle("is-stacked", frame.clientWidth < LEFT + minSpacing * lifelines.length);
    this.room = frame.clientWidth;
    const spacing = Math.max(minSpacing, Math.min(MAX_SPACING, Math.floor((this.room - LEFT) / lifelines.length)));
    const width = Math.max(this.room, LEFT + spacing * lifelines.length);
    this.part(".sideways").hidden = width <= this.room;
    const layout = { width, room: this.room, x: (at) => LEFT + spacing * at + Math.floor(spacing / 2), wallX: LEFT + spacing * wall };
    const headings = lifelines.map(({ name, roles }) =>
      element("div", { class: "heading", title: `${name} ${roles}`, style: `width: ${(100 * spacing) / (width - LEFT)}%` },
        element("div", {}, element("b", { class: "name" }, name), element("small", {}, roles))));
    const widest = Math.max(...lifelines.map(({ name }) => widthOf(name, true)));
    const nameSize = Math.max(11, Math.min(14, Math.floor((13 * (spacing - HEADING_PADDING)) / widest)));
    let y = 0, time = "";
    this.groups = new Map(this.rows.map((row) => {
      const [group, height] = drawRow(row, layout, !isFold(row) && row.time !== time);
      time = isFold(row) ? time : row.time;
      y += height;
      group.setAttribute("transform", `translate(0 ${y - ROW + ABOVE})`);
      if (row.folded) {
        group.setAttribute("tabindex", 0);
        group.setAttribute("role", "button");
        group.onclick = () => this.open(row);
        group.addEventListener("keydown", (event) => this.onKeyOfFold(event, row));
      } else if (!isFold(row)) {
        // The words of a client's row are a link to its operation. The rest of the row steps, as every row does.
        const isLink = isOfClient(row, this.diagram) && row.operation !== undefined;
        group.classList.toggle("link", isLink);
        group.onclick = ({ target }) => (isLink && target.matches(".words") ? this.showOperation(row.operation) : this.stepTo(row));
      }
      return [row, group];
    }));
    frame.replaceChildren(element("div", { class: "sheet", style: `width: ${width}px` },
      element("div", { class: "headings", style: `font-size: ${nameSize}px; padding-left: ${(100 * LEFT) / width}%` }, ...headings),
      element("svg", { class: "sequence", viewBox: `0 0 ${width} ${y}` }, ...this.groups.values())));
    if (focusedRow) (this.groups.get(focusedRow) ?? frame).focus({ preventScroll: true });
    this.select(this.groups.has(this.current) ? this.current : null);
  }

  // Later rows fade. Without a current row, all are shown, and the table has the states after the last.
  select(current) {
    this.current = current;
    const at = current ? this.rows.indexOf(current) : this.rows.length;
    this.rows.forEach((row, number) => {
      this.groups.get(row).classList.toggle("current", number === at);
      this.groups.get(row).classList.toggle("later", number > at);
    });
    this.root.classList.toggle("is-stepping", Boolean(current));
    this.offer("[data-action=operation]", current?.operation !== undefined);
    this.offer("[data-action=time]", Boolean(current && this.root.dataset.log));

    const steps = this.rows.slice(0, at + 1).filter((row) => !isFold(row));
    const { transaction = "" } = steps.findLast((row) => row.transaction) ?? this.rows.find((row) => row.transaction) ?? {};
    const hasTransactions = this.diagram.states.columns.some((column) => column.is_of_transaction);
    this.part(".states").hidden = !steps.length;
    if (!steps.length) return;
    this.part(".states .when").textContent = `at ${steps.at(-1).time}` + (hasTransactions && transaction ? `, transaction ${transaction}` : "");
    this.part(".states .cells").replaceChildren(stateTable(steps, this.diagram, transaction, Boolean(current)));
    // Its column only grows, so that the diagram does not jump back and forth with the steps.
    const { scrollWidth, clientWidth } = this.part(".states .cells");
    if (scrollWidth > Math.max(clientWidth, this.statesWidth)) {
      this.statesWidth = scrollWidth + 1;
      this.draw();
    }
  }

  showAll() {
    this.pause();
    this.select(null);
  }

  // Steps on to the last row, or from there starts again. Any step of the reader pauses it.
  play() {
    const last = this.rows.findLast((row) => !isFold(row));
    if (this.current === last) this.select(null);
    if (!this.move(1) || this.current === last) return;
    // A step scrolls to its row, which would pull back a reader who has scrolled away.
    this.timer = setTimeout(() => (this.isInSight() ? this.play() : this.pause()), PLAY_MS);
    this.part("[data-action=play]").textContent = "Pause";
  }

  pause() {
    clearTimeout(this.timer);
    this.timer = null;
    this.part("[data-action=play]").textContent = "Play";
  }

  isInSight() {
    const { top, bottom } = this.frame.getBoundingClientRect();
    return top < innerHeight && bottom > innerHeight / 4;
  }

  // Returns whether there was a row to move to.
  move(by) {
    const steps = this.rows.filter((row) => !isFold(row));
    const next = steps[steps.indexOf(this.current) + by];
    if (!next) return false;
    this.stepTo(next);
    return true;
  }

  stepTo(row) {
    this.pause();
    this.select(row);
    this.scrollToRow(row);
    const isTableBelow = this.part("aside").offsetLeft === this.root.offsetLeft;
    if (isTableBelow) this.root.scrollIntoView();
  }
}

// Returns the spacing at which no word of a heading breaks, in its smallest font of 11 px.
function minSpacingOf(lifelines) {
  const widthsIn = (text, isBold) => text.split(/(?<=[ -])/).map((word) => (widthOf(word.trim(), isBold) * 11) / 13);
  const widths = lifelines.flatMap(({ name, roles }) => [...widthsIn(name, true), ...widthsIn(roles, false)]);
  return Math.max(MIN_SPACING, Math.min(MAX_SPACING, Math.ceil(Math.max(...widths)) + HEADING_PADDING));
}

function wordsOf(line) {
  // In the timeline of a service, the button has only the time, and the words follow it.
  const holder = line.children.length ? line : line.parentNode;
  const parts = [...holder.children].map((part) => part.textContent);
  return parts.filter(Boolean).join(": ");
}

// Returns what a line of the timeline says about itself: see the macro `drawn_on_click` of sequence.html.j2.
function factOf({ dataset }) {
  return { kind: dataset.kind, nodes: JSON.parse(dataset.nodes), text: dataset.text };
}

function isWithinWindow(part) {
  const { top, bottom } = part.getBoundingClientRect();
  return top >= 0 && bottom <= innerHeight;
}
