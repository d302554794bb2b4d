// @ts-check
// One Secret: the findings with their commands, its rotation and its diagram. The evidence opens on request.

/** @import { Box, Child, Session, Tone, Traced } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { diagram } from "./diagram.js";
import { h, nodes } from "./dom.js";
import { consumers, elsewhere, sources, stored } from "./evidence.js";
import {
  badge,
  badgeOf,
  bar,
  card,
  command,
  count,
  coverage,
  icon,
  muted,
  notice,
  number,
  omitted,
  prose,
  report,
  ROWS,
  underWay,
} from "./parts.js";
import { generations, rotation } from "./rotation.js";
import { changed, href } from "./route.js";
import { timeline } from "./timeline.js";

/** The number of findings that are visible at first, so that the diagram stays within reach. */
const FINDINGS = 4;

/** @type {Tone[]} The order of the segments in the bar of pods. */
const TONES = ["current", "warning", "inProgress", "unknown", "possiblyStale", "behind", "stale"];

/** @type {Partial<Record<Tone, string>>} */
const MARKS = {
  stale: "Problem",
  behind: "Stale",
  possiblyStale: "Possibly stale",
  unknown: "Undetermined",
  inProgress: "In progress",
  warning: "Warning",
};

/**
 * @typedef {object} View
 * @property {string} namespace
 * @property {string} name
 * @property {boolean} expanded Whether the current workloads are listed too.
 * @property {string} evidence The open tab, or "".
 */

/**
 * @param {Feed<Traced>} feed
 * @param {View} view
 * @param {Session} session
 * @returns {Child}
 */
export function secretPage(feed, view, session) {
  const { namespace, name } = view;
  const live = feed.isLive && !feed.data?.isUnheardOf && feed.data;
  const overview = href([], { namespace });
  const absent = notice(
    "search",
    "This Secret does not exist",
    h("p", {}, "No pod or other object was found that names it."),
    h("a.button", { href: overview }, `Show the Secrets of ${namespace}`),
  );
  return [
    h(
      "div.heading",
      {},
      h("h1", {}, h("a.muted", { href: overview }, namespace), muted(" / "), prose(name)),
      live && [badgeOf(live.headline), live.summary && muted(`${live.summary}.`)],
    ),
    report(feed, (traced) => traced.isUnheardOf ? absent : content(traced, view, session)),
  ];
}

/**
 * @param {Traced} traced
 * @param {View} view
 * @param {Session} session
 */
function content(traced, view, session) {
  return [
    h("div.lead", {}, findings(traced), rotation(traced)),
    card("path", ["From the store to the pods", progress(traced.links)], diagram(traced, view.expanded)),
    evidence(traced, view, session),
    coverage(traced.report),
  ];
}

/**
 * The row of the evidence tabs that have content, followed by the cards of the open one.
 * @param {Traced} traced
 * @param {View} view
 * @param {Session} session
 */
function evidence(traced, view, session) {
  const { report } = traced;
  const tabs = [
    { id: "timeline", name: "Timeline", cards: timeline(traced, view.expanded) },
    { id: "generations", name: "Generations", cards: generations(report) },
    { id: "consumers", name: "Consumers", cards: consumers(traced, view.expanded) },
    { id: "source", name: "Source", cards: sources(report, session) },
    { id: "secret", name: "Stored copy", cards: stored(report) },
    { id: "elsewhere", name: "Copies and references", cards: elsewhere(traced) },
    { id: "terminal", name: "In a terminal", cards: report.secret && terminal(view, session) },
  ].filter(({ cards }) => nodes(cards).length > 0);

  const open = tabs.find(({ id }) => id === view.evidence);
  const links = tabs.map((tab) =>
    h(
      "a.button",
      {
        href: changed({ evidence: tab === open ? "" : tab.id }),
        "aria-expanded": `${tab === open}`,
        "data-key": tab.id,
      },
      tab.name,
    )
  );
  return [h("nav.tabs", { "aria-label": "Evidence" }, links), open?.cards];
}

/**
 * @param {View} view
 * @param {Session} session
 */
function terminal({ namespace, name }, { connectionFlags, storeFlags }) {
  return card(
    "terminal",
    "In a terminal",
    h("p", {}, "Before you revoke the old value, read the values in the containers:"),
    // The server has validated both names, so they need no quotes.
    command(`coffer trace${connectionFlags} -n ${namespace} secret/${name}${storeFlags} --verify --wait`),
  );
}

/**
 * The pods by state, and the workloads and pods that do not work.
 * @param {Box[]} links
 */
function progress(links) {
  const pods = links.filter((link) => link.part === "pod");
  const vacant = links.filter((link) => link.isVacant);
  const all = [...pods, ...vacant];
  const size = (/** @type {Tone} */ tone) => all.filter((link) => link.tone === tone).length;
  const symptoms = Map.groupBy(pods.flatMap((pod) => pod.health ?? []), ({ label }) => label);
  return pods.length > 0 && h(
    "span.progress",
    {},
    [...symptoms].map(([label, found]) => badge(found[0].tone, `${number(found.length)} ${label}`)),
    vacant.length > 0 && badge(vacant[0].tone, `${count(vacant.length, "workload")} without pods`),
    `${number(size("current"))} of ${count(pods.length, "pod")} up to date`,
    bar(TONES.map((tone) => [tone, size(tone)]), all.length),
  );
}

/**
 * The changes under way, and then the findings. Those that only follow from a change are folded.
 * @param {Traced} traced
 */
function findings({ changes, findings: all }) {
  /** @typedef {(typeof all)[number]} Item */
  const shown = all.filter((it) => !it.isEffect).slice(0, FINDINGS);
  const rest = all.filter((it) => !shown.includes(it));
  const problems = rest.filter((it) => it.tone === "stale").length;

  const item = (/** @type {Item} */ { tone, message, action, fix }) =>
    h(
      "li",
      { "data-tone": tone, "data-key": fix || message },
      h("span.mark", { role: "img", "aria-label": MARKS[tone] }, icon(tone)),
      h("p", {}, prose(message), fix && muted(` · ${action}:`)),
      fix && command(fix),
    );
  return changes.length + all.length > 0 && h(
    "section.card",
    { id: "findings", "data-key": "findings", "aria-label": "Findings" },
    h("ul.findings", {}, changes.map((change) => underWay(change)), shown.map(item)),
    rest.length > 0 && h(
      "details",
      {},
      h(
        "summary",
        {},
        count(rest.length, "more finding"),
        problems > 0 && `, with ${count(problems, "problem")}`,
      ),
      h("ul.findings", {}, rest.slice(0, ROWS).map(item)),
      omitted(rest),
    ),
  );
}
