// @ts-check
// The timeline of a credential: one bar for each generation from its delivery to its end, and the next rotation.

/** @import { HistoryEntry, Lifetimes, Tone } from "./types.d.ts" */
import { h, svg } from "./dom.js";
import { badge, duration, muted, table } from "./parts.js";

/** The number of bars that fit into a narrow window. The history's table has all generations. */
const BARS = 8;
/** Positions and widths in percent. The present is at the same position for every credential. */
const NOW = 76;
const NEXT = 98;
const SHORTEST = 7;
/** Heights in pixels. */
const BAR = 16;
const LANE = 19;
const AXIS = 17;

/**
 * @typedef {object} Span
 * @property {number} generation
 * @property {number} start
 * @property {number} end Infinite while it is valid.
 * @property {Tone} tone
 * @property {string} state
 */

/** @type {Record<string, Tone>} */
const OUTCOMES = { InProgress: "inProgress", Finished: "current", Halted: "stale", Undone: "warning" };
/** @type {Record<string, string>} */
const OUTCOME_LABELS = { InProgress: "in progress", Halted: "stalled" };

/** @param {Lifetimes} lifetimes */
export function chart(lifetimes) {
  const spans = spansOf(lifetimes).filter((it, index, all) =>
    it.end === Infinity || all.length - index <= BARS
  );
  if (spans.length === 0) return muted("No value has been delivered.");

  const extents = layout(spans);
  const bottom = LANE * Math.max(2, ...extents.map(({ lane }) => lane + 1));
  const label = (/** @type {number} */ x, /** @type {string} */ anchor, /** @type {string} */ text) =>
    svg("text", { x: `${x}%`, y: bottom + AXIS - 3, "text-anchor": anchor }, text);

  const y = extents[extents.length - 1].lane * LANE + BAR / 2;
  const { next } = lifetimes;
  return svg(
    "svg",
    {
      class: "generations",
      height: bottom + AXIS,
      role: "img",
      "aria-label": spans.map(describe).join(". "),
    },
    svg("line", { x2: "100%", y1: bottom, y2: bottom }),
    spans.map((span, index) => bar(span, extents[index])),
    svg("line", { class: "now", x1: `${NOW}%`, x2: `${NOW}%`, y1: -2, y2: bottom + 3 }),
    label(0, "start", tick(spans[0].start)),
    label(NOW, "end", "now"),
    next && svg(
      "g",
      { class: "next" },
      svg("title", {}, `Next rotation: ${dateAndTime(next)}`),
      svg("line", { x1: `${NOW}%`, x2: `${NEXT}%`, y1: y, y2: y }),
      svg("circle", { cx: `${NEXT}%`, cy: y, r: 4.5 }),
      label(100, "end", Date.parse(next) < Date.now() ? "due" : tick(Date.parse(next))),
    ),
  );
}

export function legend() {
  const entries = {
    current: "current",
    behind: "kept",
    stale: "failed",
    neutral: "retired",
  };
  return h(
    "ul.legend",
    {},
    h("li", {}, "Generations:"),
    Object.entries(entries).map(([tone, text]) => h("li", { "data-tone": tone }, text)),
  );
}

/**
 * The table of past rotations, latest first.
 * @param {HistoryEntry[]} history
 */
export function historyTable(history) {
  const row = (/** @type {HistoryEntry} */ it) => [
    `Generation ${it.generation}`,
    badge(OUTCOMES[it.outcome] ?? "neutral", OUTCOME_LABELS[it.outcome] ?? it.outcome.toLowerCase()),
    it.trigger.toLowerCase(),
    dateAndTime(it.delivered),
    it.retired && dateAndTime(it.retired),
    it.finished && duration((Date.parse(it.finished) - Date.parse(it.delivered)) / 1000),
    it.restarts ?? 0,
  ];
  const headings = ["Rotation", "Outcome", "Trigger", "Delivered", "Retired", "#Took", "#Restarts"];
  return history.length > 0 && table(headings, history.map(row).reverse());
}

/**
 * The lifetime of each generation, oldest first. A valid credential can be older than the history.
 * @param {Lifetimes} lifetimes
 * @returns {Span[]}
 */
function spansOf({ history = [], credentials = [] }) {
  const all = [...new Map([...history, ...credentials].map((it) => [it.generation, it.delivered]))];
  return all.sort(([one], [other]) => one - other).map(([generation, delivered], index) => {
    const start = Date.parse(delivered);
    const valid = credentials.find((it) => it.generation === generation);
    if (valid?.failed) return { generation, start, end: Infinity, tone: "stale", state: "failed" };
    if (valid) {
      const tone = valid.state === "current" ? "current" : "behind";
      return { generation, start, end: Infinity, tone, state: valid.state };
    }

    const entry = history.find((it) => it.generation === generation);
    const end = Date.parse(entry?.retired ?? all[index + 1]?.[1] ?? delivered);
    return {
      generation,
      start,
      end,
      tone: "neutral",
      state: entry?.outcome === "Undone" ? "undone" : "retired",
    };
  });
}

/**
 * Computes the position, the width and the lane of each generation's bar.
 * Widths follow time, but each generation has a minimum: the one that has just failed is minutes old,
 * and its predecessors have lasted for months. Generations that were valid together get different lanes.
 * @param {Span[]} spans
 */
function layout(spans) {
  const lengths = spans.map(({ start }, index) =>
    Math.max(1, (spans[index + 1]?.start ?? Date.now()) - start)
  );
  const total = sum(lengths);
  const shortest = Math.min(SHORTEST, NOW / spans.length);
  const widths = lengths.map((length) => shortest + (NOW - shortest * spans.length) * length / total);
  const position = (/** @type {number} */ time) =>
    sum(
      spans.map(({ start }, index) =>
        widths[index] * Math.min(1, Math.max(0, time - start) / lengths[index])
      ),
    );

  /** @type {number[]} */
  const laneEnds = [];
  return spans.map(({ end }, index) => {
    const left = sum(widths.slice(0, index));
    const right = Math.max(left + widths[index], position(end));
    const free = laneEnds.findIndex((laneEnd) => laneEnd < left);
    const lane = free < 0 ? laneEnds.length : free;
    laneEnds[lane] = right;
    return { left, width: right - left, lane };
  });
}

/**
 * @param {Span} span
 * @param {{ left: number, width: number, lane: number }} extent
 */
function bar(span, { left, width, lane }) {
  return svg(
    "g",
    { class: "generation", "data-tone": span.tone, "data-state": span.state },
    svg("title", {}, describe(span)),
    svg("rect", { x: `${left}%`, y: lane * LANE, width: `${width}%`, height: BAR, rx: 4 }),
    svg(
      "text",
      { x: `${left + width / 2}%`, y: lane * LANE + BAR - 4, "text-anchor": "middle" },
      span.generation,
    ),
  );
}

/** @param {Span} span */
function describe({ generation, state, start, end }) {
  const until = end === Infinity ? "" : ` until ${dateAndTime(end)}`;
  return `Generation ${generation}, ${state}: from ${dateAndTime(start)}${until}`;
}

/** @param {string | number} time */
function dateAndTime(time) {
  return new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
}

/**
 * The label of a time on the axis: the time of day, the day or the month, whichever is unambiguous.
 * @param {number} time
 */
function tick(time) {
  const date = new Date(time);
  const days = Math.abs(time - Date.now()) / 86_400_000;
  if (days < 0.5) return date.toLocaleTimeString(undefined, { timeStyle: "short" });
  return date.toLocaleDateString(undefined, { month: "short", [days < 330 ? "day" : "year"]: "numeric" });
}

/** @param {number[]} numbers */
function sum(numbers) {
  return numbers.reduce((total, number) => total + number, 0);
}
