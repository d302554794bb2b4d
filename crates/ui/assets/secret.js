// @ts-check
// One Secret: the findings with their commands, its rotation and its diagram. The evidence opens on request.

/** @import { Assessed, Box, Child, Session, Tone, Trace, Traced } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { diagram } from "./diagram.js";
import { h, nodes } from "./dom.js";
import { consumers, elsewhere, sources, stored } from "./evidence.js";
import { assess, URGENCY } from "./health.js";
import {
  badge,
  bar,
  card,
  command,
  count,
  coverage,
  distinct,
  icon,
  muted,
  notice,
  number,
  omitted,
  prose,
  report,
  ROWS,
  STANDINGS,
  underWay,
} from "./parts.js";
import { generations, rotation } from "./rotation.js";
import { changed, href } from "./route.js";
import { timeline } from "./timeline.js";

/** The number of findings that are visible at first, so that the diagram stays within reach. */
const FINDINGS = 4;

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
  const live = feed.isLive && feed.data && !isUnheardOf(feed.data) && feed.data.report;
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
      live && headline(live),
    ),
    report(feed, (traced) => isUnheardOf(traced) ? absent : content(assess(traced), view, session)),
  ];
}

/**
 * @param {Assessed} traced
 * @param {View} view
 * @param {Session} session
 */
function content(traced, view, session) {
  return [
    h("div.lead", {}, findings(traced.report), rotation(traced.report)),
    card("path", ["From the store to the pods", progress(traced.links)], diagram(traced, view.expanded)),
    evidence(traced, view, session),
    coverage(traced.report),
  ];
}

/**
 * The row of the evidence tabs that have content, followed by the cards of the open one.
 * @param {Assessed} traced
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
    { id: "elsewhere", name: "Copies and references", cards: elsewhere(report) },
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
 * Whether the absence of the Secret is all that there is to report, as after a typo.
 * @param {Traced} traced
 */
function isUnheardOf({ report: { source, consumers, references, findings }, links }) {
  const missing = links.some((link) => link.part === "secret" && link.label === "missing");
  return missing && !source && consumers.length + references.length === 0 && findings.length === 1;
}

/**
 * The badge and the summary of the whole trace. What was not checked is at the end of the page.
 * @param {Trace} trace
 */
function headline(trace) {
  const stalled = distinct(trace.underWay).find((change) => change.standing === "stale");
  if (stalled) return badge("stale", stalled.title);

  const summary = muted(`${trace.result}.`);
  const isOnlyBehind = trace.standing === "stale" && ownFindings(trace).every(({ tone }) => tone !== "stale");
  return [
    isOnlyBehind ? badge("behind", "stale") : badge(trace.standing, STANDINGS[trace.standing]),
    summary,
  ];
}

/**
 * The pods by state, and the workloads and pods that do not work.
 * @param {Box[]} links
 */
function progress(links) {
  const pods = links.filter((link) => link.part === "pod");
  const vacant = links.filter((link) => link.value.label === "no pod runs");
  const all = [...pods, ...vacant];
  const size = (/** @type {Tone} */ tone) => all.filter((link) => link.tone === tone).length;
  const symptoms = Map.groupBy(pods.flatMap((pod) => pod.health ?? []), ({ label }) => label);
  return pods.length > 0 && h(
    "span.progress",
    {},
    [...symptoms].map(([label, found]) => badge(found[0].tone, `${number(found.length)} ${label}`)),
    vacant.length > 0 && badge(vacant[0].tone, `${count(vacant.length, "workload")} without pods`),
    `${number(size("current"))} of ${count(pods.length, "pod")} up to date`,
    bar(URGENCY.map((tone) => [tone, size(tone)]), all.length),
  );
}

/**
 * The findings that do not repeat a change under way, from the source to the consumers.
 * @param {Trace} trace
 */
function ownFindings({ findings, findingStandings, findingDetails }) {
  /** @type {(index: number) => Tone} */
  const tone = (index) => {
    const standing = findingStandings[index];
    if (standing === "stale" && findingDetails[index].kind === "oldValue") return "behind";
    return standing === "current" ? "warning" : standing;
  };
  return findings.map((finding, index) => ({ ...finding, tone: tone(index) }))
    .filter((_, index) => findingDetails[index].kind !== "stuckChange");
}

/**
 * The changes under way, and then the findings. Those that only follow from a change are folded.
 * @param {Trace} trace
 */
function findings(trace) {
  const changes = distinct(trace.underWay);
  const all = ownFindings(trace).sort((one, other) =>
    Number(other.tone === "stale") - Number(one.tone === "stale")
  );
  /** @typedef {(typeof all)[number]} Item */
  const isEffect = (/** @type {Item} */ { tone, fix }) =>
    tone === "inProgress" || (tone === "behind" && !fix);
  const shown = all.filter((it) => changes.length === 0 || !isEffect(it)).slice(0, FINDINGS);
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
