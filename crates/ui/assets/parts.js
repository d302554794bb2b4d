// @ts-check
// The elements that all pages share.

/** @import { Change, Child, Failure, Search, State, Tone } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h, nodes, svg } from "./dom.js";

/** The most rows that one list shows. `coffer trace` prints all. */
export const ROWS = 100;

const LONG_NAME = 20;

const CIRCLE = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 1 0 0-12.5";
const ICONS = {
  current: `${CIRCLE}M5.4 8.2l1.8 1.8l3.4-3.8`,
  stale: "M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4zM6 6l4 4M10 6l-4 4",
  unknown: `${CIRCLE}M6.3 6.3a1.75 1.75 0 1 1 2.5 1.6c-.5.25-.8.55-.8 1.1M8 11.2v.1`,
  possiblyStale: `${CIRCLE}M5 8.6c1-2 2-1.6 3-.6s2 1.4 3-.6`,
  behind: `${CIRCLE}M8 11V5.2M5.6 7.4L8 5l2.4 2.4`,
  inProgress: `${CIRCLE}M8 4.8V8l2.2 1.4`,
  warning: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.4v.1",
  neutral: `${CIRCLE}M5.5 8h5`,
  store: "M2.5 4c0-2.7 11-2.7 11 0s-11 2.7-11 0v8c0 2.7 11 2.7 11 0V4M2.5 8c0 2.7 11 2.7 11 0",
  sync: "M13.5 7a5.6 5.6 0 0 0-10-2.3M3 2v3h3M2.5 9a5.6 5.6 0 0 0 10 2.3M13 14v-3h-3",
  secret: "M5 7.5a3 3 0 1 0 0 6a3 3 0 1 0 0-6M7.2 8.3L13 2.5M11 4.5l2 2",
  atRest: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  workload: "M8 2l6 3l-6 3l-6-3zM2 8l6 3l6-3M2 11l6 3l6-3",
  copy: "M6 6h7.5v7.5H6zM10 3.5v-1H2.5V10h1",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9a4.5 4.5 0 1 0 0-9M10.3 10.3L14 14",
  theme: `${CIRCLE}M8 1.75v12.5M8 5h5.3M8 8h6M8 11h5.3`,
  disconnected:
    "M2 2l12 12M1.5 6.2a9.5 9.5 0 0 1 2.2-1.6M7.5 3.5a9.5 9.5 0 0 1 7 2.7M4 9a6 6 0 0 1 2.5-1.5M8 12.2v.1",
};

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  return svg(
    "svg",
    { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" },
    svg("path", { d: ICONS[name] }),
  );
}

/**
 * A state, shown by shape, word and colour.
 * @param {Tone} tone
 * @param {string} label
 */
export function badge(tone, label) {
  return h("span.badge", { "data-tone": tone }, icon(tone), label);
}

/** @param {State} state A state that the server has sent. */
export function badgeOf({ tone, label }) {
  return badge(tone, label);
}

/**
 * A rotation or restart, as an item of a list of findings.
 * @param {Change} change
 * @param {Child} [subject]
 */
export function underWay({ tone, label, message, fix }, subject) {
  return h(
    "li",
    { "data-tone": tone },
    h("span.mark", { "aria-hidden": "true" }, icon(tone)),
    h("p", {}, subject && [subject, " · "], h("strong", {}, label), ": ", prose(message)),
    fix && command(fix),
  );
}

/** @param {string} line */
export function command(line) {
  const copy = h("button.copy", { type: "button", "aria-label": "Copy the command" }, icon("copy"), "Copy");
  return h("div.command", {}, h("code", {}, prose(line)), copy);
}

/**
 * @param {string} id
 * @param {Child} heading
 * @param {Child[]} content
 */
export function card(id, heading, ...content) {
  return h("section.card", { id, "data-key": id, tabindex: -1 }, h("h2", {}, heading), content);
}

/**
 * A table without the columns that no row fills.
 * @param {string[]} headings A leading `#` marks a column of numbers.
 * @param {Child[][]} rows
 */
export function table(headings, rows) {
  const filled = headings.map((_, column) => rows.some((cells) => nodes(cells[column]).length > 0));
  const isFilled = (/** @type {unknown} */ _, /** @type {number} */ column) => filled[column];
  const columns = headings.filter(isFilled).map((heading) => ({
    name: heading.replace("#", ""),
    kind: heading.startsWith("#") ? "number" : undefined,
  }));
  return grid(columns, rows.map((cells) => cells.filter(isFilled)));
}

/**
 * A table with all its columns. `kind` is the class of a column's cells, and `head` replaces its name.
 * @param {{ name: string, kind?: string, head?: Child, sort?: "ascending" | "descending" }[]} columns
 * @param {Child[][]} rows
 * @param {string[]} [keys] The identity of each row, if rows can move.
 */
export function grid(columns, rows, keys = []) {
  const head = columns.map(({ name, kind, head, sort }) =>
    h("th", { scope: "col", class: kind, "data-key": name, "aria-sort": sort }, head ?? name)
  );
  const body = rows.map((cells, row) =>
    h(
      "tr",
      { "data-key": keys[row] },
      columns.map(({ name, kind }, column) => h("td", { class: kind, "data-label": name }, cells[column])),
    )
  );
  return h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body));
}

/**
 * The note under a list that was cut.
 * @param {unknown[]} all
 */
export function omitted(all, shown = ROWS) {
  return all.length > shown &&
    h("p.muted", {}, `${number(all.length - shown)} more are listed by coffer trace.`);
}

/**
 * The first three words, and the number of the others.
 * @param {string[]} words
 */
export function some(words) {
  return words.slice(0, 3).join(", ") + (words.length > 3 ? ` and ${number(words.length - 3)} more` : "");
}

/** @param {[string, Child][]} pairs Those without a value are omitted. */
export function facts(pairs) {
  return h("dl", {}, pairs.map(([term, value]) => value ? [h("dt", {}, term), h("dd", {}, value)] : null));
}

/**
 * Text in which a line does not end inside a name or a flag, as it otherwise would at any hyphen.
 * @param {string} text
 */
export function prose(text) {
  return text.split(/( )/).map((word) => word.includes("-") ? whole(word) : word);
}

/**
 * A name that stays on one line. A list shortens a long one, so its title has all of it.
 * @param {string} name
 */
export function whole(name) {
  return h("span.whole", { title: name.length > LONG_NAME && name }, name);
}

/** @param {Child[]} content */
export function muted(...content) {
  return h("span.muted", {}, content);
}

/** @param {Child[]} content */
export function mono(...content) {
  return h("span.mono", {}, content);
}

/**
 * A bar whose segments are parts of `total`. The figures are always given in text next to it.
 * @param {[Tone | "accent", number][]} segments
 * @param {number} total
 */
export function bar(segments, total) {
  let x = 0;
  const rectangles = segments.map(([tone, size]) => {
    const width = 100 * size / Math.max(total, 1);
    x += width;
    return svg("rect", { "data-tone": tone, x: `${x - width}%`, width: `${width}%`, height: "100%" });
  });
  return svg("svg", { class: "bar", "aria-hidden": "true" }, rectangles);
}

/** @param {number} value */
export function number(value) {
  return value.toLocaleString("en");
}

/**
 * @param {number} value
 * @param {string} noun
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/**
 * An element with a time relative to now, such as "3 min ago", or null for an absent or invalid time.
 * @param {string | number | null | undefined} when
 */
export function time(when) {
  return relative(
    when,
    (span, seconds) => Math.abs(seconds) < 2 ? "just now" : seconds < 0 ? `in ${span}` : `${span} ago`,
  );
}

/**
 * An element with the time that has passed since `since`, or null if that is invalid.
 * @param {string} since
 */
export function age(since) {
  return relative(since, (span, seconds) => seconds < 0 ? "0 s" : span);
}

/**
 * @param {string | number | null | undefined} when
 * @param {(span: string, seconds: number) => string} phrase
 */
function relative(when, phrase) {
  const date = new Date(when || NaN);
  if (isNaN(date.getTime())) return null;
  const seconds = Math.round((Date.now() - date.getTime()) / 1000);
  return h("time", { title: date.toLocaleString() }, phrase(duration(Math.abs(seconds)), seconds));
}

/** @param {number} seconds */
export function duration(seconds) {
  /** @type {[number, string][]} */
  const units = [[86400, "days"], [3600, "h"], [60, "min"]];
  const [size, unit] = units.find(([size]) => 2 * size <= seconds) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/**
 * A message in place of a report.
 * @param {keyof typeof ICONS} symbol
 * @param {string} heading
 * @param {Child[]} content
 */
export function notice(symbol, heading, ...content) {
  return h("div.notice", {}, icon(symbol), h("h3", {}, heading), content);
}

/** @type {Record<Failure["cause"], [keyof typeof ICONS, string]>} */
const CAUSES = {
  disconnected: ["disconnected", "Disconnected"],
  forbidden: ["atRest", "Forbidden"],
  absent: ["neutral", "Not available"],
  failed: ["warning", "The report could not be read"],
  unauthorized: ["secret", "This page needs its link"],
};

/**
 * @param {Failure} failure
 * @param {Child} [advice] Replaces the failure's own hint.
 */
export function failed({ cause, message, hint }, advice) {
  const retry = cause === "disconnected" && h("p.muted", {}, "The page reconnects by itself.");
  return notice(...CAUSES[cause], h("p.error", {}, message), advice || (hint && h("p", {}, hint)), retry);
}

/**
 * A report, or the reason for its absence. Data that is not live is marked as such.
 * @template Data
 * @param {Feed<Data>} feed
 * @param {(data: Data) => Child} render
 * @param {Partial<Record<Failure["cause"], Child>>} [advice]
 */
export function report(feed, render, advice = {}) {
  const { data, failure, isLive } = feed;
  if (data === null) {
    return failure ? failed(failure, advice[failure.cause]) : h("p.loading", {}, "Reading the cluster…");
  }
  const banner = !isLive && h(
    "div.banner",
    { role: "alert" },
    icon("disconnected"),
    h(
      "div",
      {},
      h("strong", {}, failure ? CAUSES[failure.cause][1] : "Waiting for the cluster"),
      ` · This is the last known state, from ${new Date(feed.readAt).toLocaleTimeString()}.`,
      failure && h("p", {}, failure.message),
      failure?.hint && h("p", {}, failure.hint),
    ),
  );
  return [banner, h("div.report", { "data-frozen": !isLive }, render(data))];
}

/**
 * The footer that says what a report has not checked, and which resources it has searched.
 * @param {{ notChecked: string[], searched: Search[] }} coverage
 */
export function coverage({ notChecked, searched }) {
  const names = (/** @type {Search["result"]} */ result) =>
    searched.filter((search) => search.result === result).map((search) =>
      search.resource + (result === "forbidden" && !search.namespace ? " (cluster-wide)" : "")
    ).join(", ");
  const lists = facts([
    ["Searched", names("searched")],
    ["Forbidden", names("forbidden")],
    ["Failed", names("failed")],
    ["Not installed", names("notInstalled")],
  ]);
  return h(
    "div.coverage",
    {},
    notChecked.length > 0 && h("p", {}, h("strong", {}, "Not checked: "), notChecked.join(", "), "."),
    h("details.searched", {}, h("summary", {}, "Searched resources"), lists),
  );
}
