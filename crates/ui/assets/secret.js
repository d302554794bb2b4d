// @ts-check
// One Secret: its diagram, the findings with their commands, and the evidence for each verdict.

/** @import { Child, Consumer, Finding, Life, Link, Session, Source, Tone, Traced } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { diagram } from "./diagram.js";
import { h } from "./dom.js";
import {
  badge,
  bar,
  card,
  command,
  count,
  coverage,
  facts,
  icon,
  mono,
  muted,
  notice,
  number,
  report,
  table,
  time,
  verdictBadge,
} from "./parts.js";
import { href } from "./route.js";

/** The rows of one list. `coffer trace` prints all. */
const ROWS = 100;

/** @type {Record<Finding["severity"], [Tone, string]>} */
const SEVERITIES = {
  problem: ["stale", "Problem"],
  undetermined: ["unknown", "Undetermined"],
  warning: ["warning", "Warning"],
};

/** @type {Record<string, string>} */
const PLACES = { environment: "container ", file: "volume " };

/** @type {Record<string, string>} */
const EVIDENCE = {
  nodeReport: "node report",
  operatorRecord: "operator record",
  syncPeriod: "sync period",
  pod: "pod status",
  none: "no evidence",
};

/**
 * @param {Feed<Traced>} feed
 * @param {{ namespace: string, name: string }} secret
 * @param {Session} session
 * @returns {Child}
 */
export function secretPage(feed, { namespace, name }, session) {
  const life = feed.isLive && feed.data && !isUnheardOf(feed.data) && feed.data.report;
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
      life &&
        [
          badge(life.verdict, life.verdict === "stale" ? "stale or broken" : life.verdict),
          muted(headline(life)),
        ],
    ),
    report(feed, (traced) =>
      isUnheardOf(traced) ? absent : [
        card("path", ["From the store to the pods", progress(traced.links)], diagram(traced)),
        findings(traced.report.findings),
        consumers(traced.report),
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
 * @param {Life} life
 */
function headline({ summary, notChecked }) {
  if (notChecked.length <= 3) return summary;
  return `${summary.split(" Not checked:")[0]} Not checked: ${notChecked.length} parts, listed below.`;
}

/**
 * The pods by verdict.
 * @param {Link[]} links
 */
function progress(links) {
  const pods = links.filter((link) => link.part === "pod");
  const [current, unknown, stale] = ["current", "unknown", "stale"]
    .map((verdict) => pods.filter((pod) => pod.verdict === verdict).length);
  return pods.length > 0 && h(
    "span.progress",
    {},
    `${number(current)} of ${count(pods.length, "pod")} up to date`,
    bar([["current", current], ["unknown", unknown], ["stale", stale]], pods.length),
  );
}

/** @param {unknown[]} all */
function omitted(all) {
  return all.length > ROWS &&
    h("p.muted", {}, `${number(all.length - ROWS)} more are listed by coffer trace.`);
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
  return all.length > 0 &&
    card("findings", "Findings", h("ul.findings", {}, all.slice(0, ROWS).map(item)), omitted(all));
}

/**
 * A verdict that is worse than the state of the value comes from the pod's health.
 * @param {Consumer} use
 */
function useBadge(use) {
  if (use.state === "missing") return badge(use.verdict, use.state);
  if (use.verdict === "stale" && use.state !== "stale") return badge(use.verdict, "failing");
  if (use.verdict === "unknown" && use.state === "current") return badge(use.verdict, "not ready");
  return verdictBadge(use);
}

/** @param {Life} life */
function consumers(life) {
  const same = (/** @type {Consumer} */ it) =>
    JSON.stringify([it.workload, it.kind, it.place, it.state, it.message]);
  const groups = ["stale", "unknown", "current"].flatMap((verdict) => [
    ...Map.groupBy(life.consumers.filter((it) => it.verdict === verdict), same).values(),
  ]);
  const rows = groups.slice(0, ROWS).map(([use, ...others]) => [
    useBadge(use),
    [
      use.workload,
      h("div.muted.mono", {}, use.pod, others.length > 0 && ` and ${number(others.length)} more`),
    ],
    [
      use.kind,
      use.place && muted(" · ", PLACES[use.kind], use.place),
      h("div.muted.mono", {}, use.keys.join(", ")),
    ],
    [use.message, h("div.muted", {}, EVIDENCE[use.evidence] ?? use.evidence)],
  ]);
  return rows.length > 0 &&
    card(
      "consumers",
      ["Consumers", muted("compared with the Secret")],
      table(["Verdict", "Pods", "Use", "Evidence"], rows),
      omitted(groups),
    );
}

/**
 * @param {Life} life
 * @param {Session} session
 */
function sources({ source, otherSources, owner }, { sourceSeconds }) {
  if (!source) {
    return card(
      "source",
      "Source",
      h("p", {}, owner ? `${owner} manages it.` : "No ExternalSecret was found."),
    );
  }
  const age = sourceSeconds &&
    h("p.muted", {}, `The store is read every ${sourceSeconds} s, and when the Secret changes.`);
  return card("source", "Source", [source, ...otherSources].map(sourceFacts), age);
}

/** @param {Source} source */
function sourceFacts(source) {
  const entries = source.entries.slice(0, ROWS).map((entry) => [
    mono(entry.key),
    mono(entry.remote),
    entry.version,
    entry.gone ? badge("stale", "deleted") : entry.current,
  ]);
  return [
    facts([
      ["Evidence", [source.evidence, source.compared && muted(" · ", time(source.compared))]],
      ["Written by", source.externalSecret],
      ["Store", source.store && [source.store, " ", muted(source.provider)]],
      ["Condition", [source.reason, source.message && muted(` · ${source.message}`)]],
      ["Last sync", [
        time(source.lastSync) ?? "never",
        source.refreshInterval && muted(` · every ${source.refreshInterval}`),
      ]],
    ]),
    entries.length > 0 && table(["Key", "Remote key", "#Synced version", "#In the store"], entries),
    omitted(source.entries),
  ];
}

/** @param {Life} life */
function stored({ secret, atRest }) {
  const changed = new Map(Object.entries(secret?.changed ?? {}));
  const keys = secret?.keys.slice(0, ROWS).map((
    key,
  ) => [mono(key), time(changed.get(key)) ?? muted("unknown")]);
  const encryption = atRest.provider ? `${atRest.provider}, key ${atRest.key}` : "plaintext";
  return card(
    "secret",
    "Stored copy",
    facts([
      ["At rest", atRest.why === undefined ? encryption : `not checked: ${atRest.why}`],
      ["Type", secret && [secret.secretType, secret.immutable && ", immutable"]],
      ["Version", secret?.resourceVersion],
      ["Certificate expiry", time(secret?.certificateExpires)],
    ]),
    keys && keys.length > 0 && table(["Key", "Changed at the latest"], keys),
    omitted(secret?.keys ?? []),
  );
}

/** @param {Life} life */
function elsewhere({ references, copies }) {
  const referenceRows = references.slice(0, ROWS).map(({ object, namespace, usage, missing }) => [
    object,
    namespace,
    [usage, " ", missing && badge("stale", `missing ${missing}`)],
  ]);
  const copyRows = copies.slice(0, ROWS).map(({ object, namespace, verdict, message }) => {
    const name = object.replace("Secret/", "");
    return [
      badge(verdict, verdict),
      h("a", { href: href(["secrets", namespace, name]) }, `${namespace}/${name}`),
      message,
    ];
  });
  return [
    copies.length > 0 &&
    card("copies", "Copies", table(["Verdict", "Secret", "Evidence"], copyRows), omitted(copies)),
    references.length > 0 &&
    card(
      "references",
      "References",
      table(["Object", "Namespace", "Use"], referenceRows),
      omitted(references),
    ),
  ];
}
