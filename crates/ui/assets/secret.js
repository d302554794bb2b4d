// @ts-check
// One Secret: the findings with their commands, its diagram and timeline, and the evidence for each verdict.

/** @import { Child, Finding, Link, Session, Tone, Trace, Traced } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { diagram } from "./diagram.js";
import { h } from "./dom.js";
import { consumers, elsewhere, sources, stored } from "./evidence.js";
import {
  badge,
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
  report,
  ROWS,
} from "./parts.js";
import { rotation } from "./rotation.js";
import { href } from "./route.js";
import { timeline } from "./timeline.js";

/** The findings that are visible at first, so that the diagram stays within reach. */
const FINDINGS = 6;

/** @type {Record<Finding["severity"], [Tone, string]>} */
const SEVERITIES = {
  problem: ["stale", "Problem"],
  undetermined: ["unknown", "Undetermined"],
  warning: ["warning", "Warning"],
};

/**
 * @param {Feed<Traced>} feed
 * @param {{ namespace: string, name: string, expanded: boolean }} view `expanded` lists the current workloads too.
 * @param {Session} session
 * @returns {Child}
 */
export function secretPage(feed, { namespace, name, expanded }, session) {
  const live = feed.isLive && feed.data && !isUnheardOf(feed.data) && feed.data.report;
  const overview = href([], { namespace });
  const absent = notice(
    "search",
    "This Secret does not exist",
    h("p", {}, "No pod or other object was found that names it."),
    h("a.button", { href: overview }, `Show the Secrets of ${namespace}`),
  );
  // The server has validated both names, so they need no quotes.
  const trace = `coffer trace${session.connectionFlags} -n ${namespace} secret/${name}${session.storeFlags}`;
  return [
    h(
      "div.heading",
      {},
      h("h1", {}, h("a.muted", { href: overview }, namespace), muted(" / "), name),
      live &&
        [
          badge(live.verdict, live.verdict === "stale" ? "stale or broken" : live.verdict),
          muted(headline(live)),
        ],
    ),
    report(feed, (traced) =>
      isUnheardOf(traced) ? absent : [
        findings(traced.report.findings),
        card("path", ["From the store to the pods", progress(traced.links)], diagram(traced, expanded)),
        rotation(traced.report),
        timeline(traced, expanded),
        consumers(traced, expanded),
        h("div.pair", {}, sources(traced.report, session), stored(traced.report)),
        elsewhere(traced.report),
        traced.report.secret && card(
          "terminal",
          "In a terminal",
          h("p", {}, "Before you revoke the old value, read the values in the containers:"),
          command(`${trace} --verify --wait`),
        ),
        coverage(traced.report),
      ]),
  ];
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
 * The summary, with a long list of unchecked parts reduced to their number.
 * @param {Trace} trace
 */
function headline({ summary, notChecked }) {
  if (notChecked.length <= 3) return summary;
  return `${summary.split(" Not checked:")[0]} Not checked: ${notChecked.length} parts, listed below.`;
}

/**
 * The pods by verdict, and the workloads and pods that do not work.
 * @param {Link[]} links
 */
function progress(links) {
  const pods = links.filter((link) => link.part === "pod");
  const [current, unknown, stale] = ["current", "unknown", "stale"]
    .map((verdict) => pods.filter((pod) => pod.verdict === verdict).length);
  const unhealthy = ["failing", "not ready"].map((label) => {
    const found = pods.filter((pod) => pod.label === label);
    return found.length > 0 && badge(found[0].verdict, `${number(found.length)} ${label}`);
  });
  const vacant = links.filter((link) => link.label === "no pod runs").length;
  return pods.length > 0 && h(
    "span.progress",
    {},
    unhealthy,
    vacant > 0 && badge("unknown", `${count(vacant, "workload")} without pods`),
    `${number(current)} of ${count(pods.length, "pod")} up to date`,
    bar([["current", current], ["unknown", unknown + vacant], ["stale", stale]], pods.length + vacant),
  );
}

/** @param {Finding[]} all From the source to the consumers, so a cause precedes its effects. */
function findings(all) {
  const item = (/** @type {Finding} */ { severity, message, action, fix }) => {
    const [tone, label] = SEVERITIES[severity];
    return h(
      "li",
      { "data-tone": tone, "data-key": fix || message },
      h("span.mark", { role: "img", "aria-label": label }, icon(tone)),
      h("p", {}, message, fix && muted(` · ${action}:`)),
      fix && command(fix),
    );
  };
  const rest = all.slice(FINDINGS);
  const problems = rest.filter((it) => it.severity === "problem").length;
  return all.length > 0 && card(
    "findings",
    "Findings",
    h("ul.findings", {}, all.slice(0, FINDINGS).map(item)),
    rest.length > 0 && h(
      "details",
      {},
      h(
        "summary",
        {},
        count(rest.length, "more finding"),
        problems > 0 && `, with ${count(problems, "problem")}`,
      ),
      h("ul.findings", {}, all.slice(FINDINGS, ROWS).map(item)),
      omitted(all),
    ),
  );
}
