// @ts-check
// The timeline of a rotation: the last sync, the keys' changes, the pods' starts, and who is still behind.

/** @import { Box, Child, Tone, Trace, Traced } from "./types.d.ts" */
import { currentWorkloads } from "./diagram.js";
import { h } from "./dom.js";
import { badge, card, count, mono, muted, omitted, some, time } from "./parts.js";

/** @typedef {{ at: string, tone: Tone | "accent", text: Child }} Moment `at` is in RFC 3339 and UTC. */

/** The most groups of pods, and the most changes, that are shown: the worst groups and the latest changes. */
const MOMENTS = 12;

/**
 * @param {Traced} traced
 * @param {boolean} expanded Whether each current workload has its own entry.
 */
export function timeline(traced, expanded) {
  const { report } = traced;
  const [written, groups] = [changes(report), starts(traced, expanded)];
  const [before, after] = [true, false].map((stale) =>
    groups.slice(0, MOMENTS).filter((it) => it.stale === stale)
  );
  // Times are whole seconds. Within one, this order agrees with the verdicts.
  const moments = [...before, ...syncs(report), ...written.slice(-MOMENTS), ...after].sort(chronological);
  const item = (/** @type {Moment} */ { at, tone, text }) =>
    h(
      "li",
      { "data-tone": tone },
      h("span.when", {}, time(at), " ", muted(new Date(at).toLocaleString())),
      h("div.line", {}, text),
    );
  return moments.length > 0 && card(
    "timeline",
    "Timeline",
    h("ol.timeline", {}, moments.map(item), present(traced)),
    omitted([...written.slice(MOMENTS), ...groups.slice(MOMENTS)], 0),
  );
}

/**
 * @param {Moment} one
 * @param {Moment} other
 */
function chronological(one, other) {
  return Date.parse(one.at) - Date.parse(other.at);
}

/**
 * @param {Trace} report
 * @returns {Moment[]}
 */
function syncs({ source, otherSources }) {
  return (source ? [source, ...otherSources] : []).filter((it) => time(it.lastSync)).map((it) => ({
    at: it.lastSync,
    tone: "neutral",
    text: `Last sync of ${it.externalSecret}`,
  }));
}

/**
 * @param {Trace} report
 * @returns {Moment[]}
 */
function changes({ secret }) {
  const times = Map.groupBy(Object.entries(secret?.changed ?? {}), ([, at]) => at);
  return [...times].map(/** @returns {Moment} */ ([at, entries]) => ({
    at,
    tone: "accent",
    text: [
      h(
        "strong",
        {},
        entries.length > 1 ? "Keys " : "Key ",
        mono(some(entries.map(([key]) => key))),
        " changed",
      ),
      muted("at the latest"),
    ],
  })).sort(chronological);
}

/**
 * The pods of one workload and state that started between the same two changes, worst first.
 * @param {Traced} traced
 * @param {boolean} expanded
 * @returns {(Moment & { stale: boolean })[]}
 */
function starts({ report, links }, expanded) {
  const times = new Map(report.starts.map((start) => [start.pod, start]));
  const changed = [...new Set(Object.values(report.secret?.changed ?? {}))];
  const collapsed = new Set(expanded ? [] : currentWorkloads(links).map((link) => link.object));
  const pods = links.flatMap((link) => {
    const start = link.part === "pod" && times.get(link.object);
    return start ? [{ ...link, at: start.started || start.created, running: start.started !== "" }] : [];
  });
  const groups = Map.groupBy(
    pods,
    ({ parent, label, running, at }) =>
      JSON.stringify([
        collapsed.has(parent) || parent,
        label,
        running,
        changed.filter((it) => it <= at).length,
      ]),
  );
  return [...groups.values()].map((group) => {
    const { tone, label, running } = group[0];
    const all = group.map((pod) => pod.at).sort();
    const [first, last] = [all[0], all[all.length - 1]];
    const workloads = some([...new Set(group.map((pod) => pod.parent))]);
    return {
      at: first,
      tone,
      stale: tone === "behind" || tone === "possiblyStale",
      text: [
        h("span", {}, `${count(group.length, "pod")} of ${workloads} ${running ? "started" : "created"}`),
        first !== last && muted("the last ", time(last)),
        badge(tone, label),
      ],
    };
  });
}

/**
 * The timeline's last entry, with the workloads, copies and holders that are not known to have the value.
 * @param {Traced} traced
 */
function present({ report, links }) {
  const workloads = links.filter((link) => link.part === "workload");
  const behind = Map.groupBy(workloads.filter((link) => link.tone !== "current"), (link) => link.label);
  const line = (/** @type {Box[]} */ group) =>
    h("div.line", {}, badge(group[0].tone, group[0].label), some(group.map((link) => link.object)));
  const holders = (report.uncheckedHolders ?? []).filter((it) => !it.acknowledged).map((it) => it.object);
  const copies = report.copies.filter((it) => it.verdict === "stale").map((it) => it.object);
  const lines = [
    ...[...behind.values()].map(line),
    copies.length > 0 && h("div.line", {}, badge("behind", "stale copy"), some(copies)),
    holders.length > 0 && h("div.line", {}, badge("unknown", "not checked"), some(holders)),
  ].filter(Boolean);
  return (workloads.length > 0 || lines.length > 0) && h(
    "li",
    { "data-key": "now", "data-tone": report.standing },
    h("strong.when", {}, "Now"),
    h(
      "div.behind",
      {},
      lines.length > 0
        ? [h("strong", {}, "Still behind or undetermined"), lines]
        : "No pod was found to be behind the Secret.",
    ),
  );
}
