"use strict";
// Draws sequence diagrams, and lets the reader step through them. sequence.py describes the data.
//
// The data is untrusted. It reaches the page only as text nodes and attribute values, never as markup.
(function () {
  // In pixels. Within a row, an arrow is at y = 0 and its words are above it.
  const LEFT = 62, MIN_SPACING = 80, MAX_SPACING = 260, ROW = 23, LINE = 16, ABOVE = 18;
  const ROWS_BEFORE = 10, ROWS_AFTER = 13; // Around the time of a line of the timeline.
  const ROWS_PER_CLICK = 30; // From a fold of the log.
  const LOG_ENTRIES = 8; // Of Raft, in the table of states.
  const PLAY_MS = 900; // Per row.
  const STATUS = { r: "running", l: "leader", p: "paused", d: "down" };

  function element(tag, attributes, ...children) {
    const isSvg = ["svg", "g", "path", "rect", "circle", "text"].includes(tag);
    const made = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
    for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
    made.append(...children);
    return made;
  }
  const path = (name, d) => element("path", { class: name, d });
  const isFold = (row) => row.kind === "fold";
  const isOrdinary = (row) => row.kind === "arrow" || row.kind === "event"; // No fault, change of leader or fold.

  // Drawing a row.

  const ruler = document.createElement("canvas").getContext("2d");
  function widthOf(text, isBold) {
    ruler.font = `${isBold ? 600 : 400} 13px system-ui, sans-serif`;
    return ruler.measureText(text).width;
  }

  function wrap(text, room, isBold) {
    const lines = [];
    for (const word of text.split(" ")) {
      const longer = `${lines.at(-1)} ${word}`;
      if (lines.length && widthOf(longer, isBold) <= room) lines[lines.length - 1] = longer;
      else lines.push(word);
    }
    return lines;
  }

  function* arrowShapes(row, x) {
    const senders = row.senders.map(x), first = Math.min(...senders), last = Math.max(...senders);
    for (const receiver of row.on) {
      const isLost = row.lost?.includes(receiver);
      for (const [start, direction] of [[first, 1], [last, -1]]) {
        if ((x(receiver) - start) * direction <= 0) continue;
        const end = x(receiver) - direction * (isLost ? 14 : 2);
        yield path("shaft", `M${start} 0H${end}`);
        yield isLost ? path("cross", `M${end - 4} -4l8 8m0 -8l-8 8`) : path("head", `M${end} 0l${-8 * direction} -4v8z`);
      }
    }
    for (const cx of senders) yield element("circle", { class: "head", cx, r: 2.5 });
  }

  function noteShape(kind, x) {
    if (kind === "fault") return path("cross", `M${x - 6} -12l12 12m0 -12l-12 12`);
    if (kind === "pause") return path("head", `M${x - 6} -13h4v14h-4zm8 0h4v14h-4z`);
    return element("circle", { class: "head", cx: x, cy: -6, r: 5 });
  }

  // Returns where words of this width start: at an arrow's sender, or beside the marks of a note.
  function wordsX(row, x, size, width) {
    const marks = (row.senders ?? row.on ?? []).map(x), first = Math.min(...marks), last = Math.max(...marks);
    let left = LEFT + 10;
    if (row.senders) left = row.on.some((receiver) => x(receiver) > first) ? first + 10 : last - 10 - size;
    else if (marks.length && last + 14 + size < width) left = last + 14;
    else if (marks.length) left = (size < first - 14 - LEFT ? first : last) - 14 - size;
    return Math.max(LEFT, Math.min(left, width - size - 6));
  }

  function drawRow(row, { x, width, room, wallX }, showsTime) {
    const isBold = !row.senders && !isFold(row);
    const sign = row.kind === "violation" ? "✗ " : row.folded ? "▸ " : isFold(row) ? "⋮ " : "";
    // Words about the whole system start on the left, and so can be read without scrolling.
    const end = row.on?.length ? width : room;
    const lines = wrap(sign + row.text + (row.command ? `: ${row.command}` : ""), end - LEFT - 20, isBold);
    const size = Math.max(...lines.map((line) => widthOf(line, isBold)));
    const left = wordsX(row, x, size, width);
    // Words that have no room beside the marks of a note stand above them.
    const isRaised = !row.senders && (row.on ?? []).some((at) => left - 8 < x(at) && x(at) < left + size + 8);
    const extra = LINE * (lines.length - 1), raise = isRaised ? LINE : 0;
    const top = -ABOVE - extra - raise, height = ROW + extra + raise, baseline = row.senders ? -6 : -2 - raise;
    const group = element("g", { class: `${isFold(row) ? "fold" : "step"} is-${row.kind} ${row.classes ?? ""}` });
    [...(row.statuses ?? "")].forEach((code, at) => group.append(path(`life ${STATUS[code]}`, `M${x(at)} ${top}v${height}`)));
    if (row.is_split) group.append(path("wall", `M${wallX} ${top}l4 6l-8 ${height - 12}l4 6`));
    group.append(
      element("rect", { class: "backing", x: left - 4, y: baseline - 12 - extra, width: size + 8, height: LINE + extra }),
      element("rect", { class: "ground", y: top, width, height }),
      element("text", { class: "axis", x: 4, y: -2 }, showsTime ? row.time : ""),
      ...(row.senders ? arrowShapes(row, x) : (row.on ?? []).map((at) => noteShape(row.kind, x(at)))),
      ...lines.map((line, number) => element("text", { class: "words", x: left, y: baseline - extra + LINE * number }, line)),
    );
    if (group.matches(".evidence, .is-violation")) group.append(path("head", `M${LEFT - 3} ${top + 2}h3v${height - 4}h-3z`));
    return [group, height];
  }

  // The table of states.

  // Returns a function that looks up a cell at a time.
  function cellsOf({ changes }) {
    const histories = new Map();
    for (const [time, node, column, transaction, value] of changes) {
      const key = JSON.stringify([node, column, transaction]);
      if (!histories.has(key)) histories.set(key, []);
      histories.get(key).push([time, value]);
    }
    return (node, column, transaction, time) =>
      histories.get(JSON.stringify([node, column, transaction]))?.findLast(([changed]) => changed <= time)?.[1] ?? "";
  }

  // Returns the cells of each node after the last of these rows: its status, and then a value for each column.
  function statesAfter(rows, diagram, transaction) {
    diagram.cell ??= cellsOf(diagram.states);
    const row = rows.at(-1);
    return diagram.lifelines.map(({ name }, at) => {
      // A row may join steps of several nodes, each at its own time. A crash takes effect just after its instant.
      const acted = rows.reduce((latest, earlier) => Math.max(latest, earlier.acted_ns?.[name] ?? -Infinity), row.time_ns);
      const time = acted + (row.statuses[at] === "d" ? 1 : 0);
      const values = diagram.states.columns.map((column) =>
        diagram.cell(name, column.name, column.is_of_transaction ? transaction : "", time));
      return [STATUS[row.statuses[at]], ...values];
    });
  }

  // Draws the entries up to the index `end` as boxes with their terms, as raftscope does.
  function logBoxes(log, end) {
    const boxes = [];
    for (let index = Math.max(1, end - LOG_ENTRIES + 1); index <= end; index++) {
      const term = index <= log.last ? log.terms.findLast(([start]) => start <= index)?.[1] : undefined;
      const isThere = term !== undefined;
      boxes.push(element("i", isThere ? { class: `colour-${term % 4}`, title: `index ${index}, term ${term}` } : {}, isThere ? term : ""));
    }
    return element("span", { class: "log" }, ...boxes, ` ${log.last}`);
  }

  function stateTable(rows, diagram, transaction, marksChanges) {
    const now = statesAfter(rows, diagram, transaction);
    const before = marksChanges && rows.length > 1 ? statesAfter(rows.slice(0, -1), diagram, transaction) : now;
    const logEnd = Math.max(0, ...now.flat().map((value) => value.last ?? 0));
    const heads = ["", "status", ...diagram.states.columns.map(({ name }) => name)];
    const body = diagram.lifelines.flatMap(({ name, is_client }, at) => {
      const cells = now[at].map((value, column) => {
        const hasChanged = JSON.stringify(value) !== JSON.stringify(before[at][column]);
        const content = value.terms ? logBoxes(value, logEnd) : value || "–";
        return element("td", hasChanged ? { class: "changed" } : {}, hasChanged ? element("mark", {}, content) : content);
      });
      return is_client ? [] : [element("tr", { class: now[at][0] }, element("th", { scope: "row" }, name), ...cells)];
    });
    const head = element("tr", {}, ...heads.map((name) => element("th", { scope: "col" }, name)));
    return element("table", {}, element("thead", {}, head), element("tbody", {}, ...body));
  }

  // A figure shows some rows of a diagram: those that Python chose, or a part of the log.

  class Figure {
    constructor(root) {
      this.root = root;
      this.part = (selector) => root.querySelector(selector);
      this.first = JSON.parse(root.dataset.diagram);
      const actions = {
        play: () => (this.timer ? this.pause() : this.play()),
        back: () => this.move(-1),
        step: () => this.move(1),
        all: () => this.showAll(),
        first: () => this.showFirst(),
        operation: () => this.showOperation(this.current.operation),
        time: () => this.showTime(this.current.time_ns),
      };
      for (const button of root.querySelectorAll("[data-action]")) button.onclick = actions[button.dataset.action];
      this.part(".heartbeats input").onchange = () => this.again();
      this.showFirst();
      new ResizeObserver(() => this.room !== this.part(".wide").clientWidth && this.draw()).observe(root);
    }

    show(diagram, rows, title) {
      this.pause();
      Object.assign(this, { diagram, rows: [...rows], current: null, statesWidth: 0 });
      this.part(".title").textContent = title;
      this.part(".caption").textContent = diagram.caption;
      this.part(".heartbeats").hidden = diagram === this.first || !diagram.rows.some((row) => row.is_periodic);
      this.part("[data-action=first]").hidden = diagram === this.first;
      this.draw();
      this.part(".wide").scrollTo(0, 0);
    }

    showFirst() {
      for (const line of this.root.querySelectorAll("[aria-current]")) line.removeAttribute("aria-current");
      this.show(this.first, this.first.rows, "");
    }

    // Unpacks the log when it is first needed. Returns it, and its rows that the reader wants to see.
    async readLog(line) {
      this.log ??= (() => {
        const bytes = Uint8Array.from(atob(this.root.dataset.log), (char) => char.charCodeAt(0));
        return new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"))).json();
      })();
      const log = await this.log;
      for (const each of this.root.querySelectorAll("[aria-current]")) each.removeAttribute("aria-current");
      line?.setAttribute("aria-current", "true");
      const { top, bottom } = this.part(".controls").getBoundingClientRect();
      if (top < 0 || bottom > innerHeight / 2) this.part(".controls").scrollIntoView();
      return [log, log.rows.filter((row) => !row.is_periodic || this.part(".heartbeats input").checked)];
    }

    async showTime(time, line) {
      this.again = () => this.showTime(time, line);
      const [log, all] = await this.readLog(line);
      const rows = all.filter((row) => !row.is_outside);
      const exact = rows.findIndex((row) => row.time_ns === time && !isOrdinary(row) && !isFold(row));
      const next = rows.findIndex((row) => (row.until_ns ?? row.time_ns) >= time);
      const at = [exact, next, rows.length].find((position) => position >= 0);
      const start = Math.max(0, at - ROWS_BEFORE), end = at + ROWS_AFTER;
      const shown = rows.slice(start, end).map((row) =>
        (row === rows[at] && !isFold(row) ? { ...row, classes: `${row.classes ?? ""} asked` } : row));
      const title = line ? [...(line.closest("li") ?? line).children].map((part) => part.textContent).join(": ") : `All around ${(time / 1e9).toFixed(3)} s`;
      this.show(log, [...logFold(rows.slice(0, start), "earlier"), ...shown, ...logFold(rows.slice(end), "later")], title);
    }

    // Of an operation in a fold, the log has only the request and the answer.
    async showOperation(operation, times) {
      this.again = () => this.showOperation(operation, times);
      const [log, rows] = await this.readLog();
      if (rows.some((row) => row.is_outside && row.operation === operation)) rows.sort((a, b) => a.time_ns - b.time_ns);
      // A poll that brings a worker the operation may have been sent long before the request.
      const caused = rows.filter((row) => row.operation === operation);
      const request = caused.find((row) => log.lifelines[(row.senders ?? row.on)[0]].is_client);
      const own = caused.slice(Math.max(0, caused.indexOf(request)));
      const span = [...(times ?? []), ...own.map((row) => row.time_ns)];
      const start = Math.min(...span), end = Math.max(...span);
      const isContext = (row) => !isOrdinary(row) && row.time_ns <= end && (row.until_ns ?? row.time_ns) >= start;
      const shown = rows.filter((row) => own.includes(row) || isContext(row));
      const command = `${log.command}${start < 1e6 ? "" : ` --from ${Math.floor(start / 1e6)}ms`} --to ${Math.floor(end / 1e6) + 1}ms`;
      const isBeyond = !own.length || shown.some(isFold);
      const beyond = isBeyond ? [{ kind: "fold", text: "Not all of it fits this page", command }] : [];
      this.show(log, [...shown.filter((row) => !isFold(row)), ...beyond], request ? `One operation: ${request.text}` : "One operation");
    }

    open(fold) {
      const at = this.rows.indexOf(fold), { folded, side } = fold;
      let rows = folded;
      if (side === "earlier") rows = [...logFold(folded.slice(0, -ROWS_PER_CLICK), side), ...folded.slice(-ROWS_PER_CLICK)];
      if (side === "later") rows = [...folded.slice(0, ROWS_PER_CLICK), ...logFold(folded.slice(ROWS_PER_CLICK), side)];
      this.rows.splice(at, 1, ...rows);
      this.draw();
      this.part(".wide").focus({ preventScroll: true });
    }

    draw() {
      const { lifelines, wall } = this.diagram, frame = this.part(".wide");
      // The table of states takes the room that it needs. If too little remains, it goes below the diagram.
      this.root.style.setProperty("--states-width", `${this.statesWidth}px`);
      this.root.classList.remove("is-stacked");
      this.root.classList.toggle("is-stacked", frame.clientWidth < LEFT + MIN_SPACING * lifelines.length);
      this.room = frame.clientWidth;
      const spacing = Math.max(MIN_SPACING, Math.min(MAX_SPACING, Math.floor((this.room - LEFT) / lifelines.length)));
      const width = Math.max(this.room, LEFT + spacing * lifelines.length);
      this.part(".sideways").hidden = width <= this.room;
      const layout = { width, room: this.room, x: (at) => LEFT + spacing * at + Math.floor(spacing / 2), wallX: LEFT + spacing * wall };
      const headings = lifelines.map(({ name, roles }) =>
        element("div", { class: "heading", title: `${name} ${roles}`, style: `width: ${(100 * spacing) / (width - LEFT)}%` },
          element("div", {}, element("b", { class: "name" }, name), element("small", {}, roles))));
      const widest = Math.max(...lifelines.map(({ name }) => widthOf(name, true)));
      const nameSize = Math.max(11, Math.min(14, Math.floor((13 * (spacing - 15)) / widest)));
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
          group.onkeydown = (event) => ["Enter", " "].includes(event.key) && (event.preventDefault(), this.open(row));
        } else if (!isFold(row)) {
          // The words of a client's row are a link to its operation. The rest of the row steps, as every row does.
          const isOfClient = [...(row.senders ?? []), ...row.on].some((at) => lifelines[at].is_client);
          const isLink = isOfClient && row.operation !== undefined && Boolean(this.root.dataset.log);
          group.classList.toggle("link", isLink);
          group.onclick = ({ target }) => (isLink && target.matches(".words") ? this.showOperation(row.operation) : this.stepTo(row));
        }
        return [row, group];
      }));
      frame.replaceChildren(element("div", { class: "sheet", style: `width: ${width}px` },
        element("div", { class: "headings", style: `font-size: ${nameSize}px; padding-left: ${(100 * LEFT) / width}%` }, ...headings),
        element("svg", { class: "sequence", viewBox: `0 0 ${width} ${y}` }, ...this.groups.values())));
      this.select(this.current);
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
      this.part("[data-action=operation]").hidden = current?.operation === undefined;
      this.part("[data-action=time]").hidden = !current || !this.root.dataset.log;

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
      const { top, bottom } = this.part(".wide").getBoundingClientRect();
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
      this.groups.get(row).querySelector(".backing").scrollIntoView({ block: "nearest", inline: "nearest" });
      const isTableBelow = this.part("aside").offsetLeft === this.root.offsetLeft;
      if (isTableBelow) this.root.scrollIntoView();
    }
  }

  function logFold(folded, side) {
    if (!folded.length) return [];
    const count = folded.filter((row) => !isFold(row)).length;
    if (!count) return folded;
    const text = `${count.toLocaleString("en")} ${side} ${count === 1 ? "row" : "rows"}`;
    return [{ kind: "fold", text: count < folded.length ? `${text} in this page` : text, folded, side }];
  }

  // What the reader can do outside a figure.

  const figures = [...document.querySelectorAll(".stepper")].map((root) => new Figure(root));

  // The keys work without a click, on the first figure in sight. Where it has no further row, they scroll as usual.
  document.addEventListener("keydown", (event) => {
    const by = { ArrowDown: 1, ArrowRight: 1, ArrowUp: -1, ArrowLeft: -1, Escape: 0 }[event.key];
    if (event.target.closest?.("#logs")) return; // Its fields and its rows need these keys.
    if (by === undefined || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    const inSight = figures.filter((figure) => figure.isInSight());
    const figure = inSight.find(({ root }) => root.contains(event.target)) ?? inSight[0];
    if (by === 0) figure?.showAll();
    else if (figure?.move(by)) event.preventDefault();
  });

  for (const line of document.querySelectorAll("[data-time]")) {
    line.onclick = (event) => {
      event.stopPropagation(); // The line around this button leads to the logs.
      figures[0].showTime(Number(line.dataset.time), line);
    };
  }

  // A point is too small to hit, so a click in the plot chooses the nearest.
  function showOperation({ dataset }) {
    const [operation, ...times] = dataset.operation.split(" ").map(Number);
    figures[0]?.showOperation(operation, times);
  }
  for (const button of document.querySelectorAll("button[data-operation]")) button.onclick = () => showOperation(button);
  document.getElementById("operations")?.addEventListener("click", (event) => {
    let nearest = event.target.closest("[data-operation]"), distance = 20;
    for (const point of nearest ? [] : event.currentTarget.querySelectorAll("[data-operation]")) {
      const { x, y, width, height } = point.getBoundingClientRect();
      const away = Math.hypot(x + width / 2 - event.clientX, y + height / 2 - event.clientY);
      if (away < distance) [nearest, distance] = [point, away];
    }
    if (!nearest || !figures.length) return;
    event.preventDefault(); // Or logs.js would scroll away from the diagram.
    showOperation(nearest);
  });
})();
