// @ts-check
// Separates whether an object works from whether it has the current value. A verdict is the worse of the two,
// so it cannot show which workload has halted a change, and which ones that halt protects.

/** @import { Assessed, Box, Consumer, Link, State, Tone, Trace, Traced } from "./types.d.ts" */
import { toneOf } from "./parts.js";

/** @type {Tone[]} From least to most urgent. */
export const URGENCY = ["current", "inProgress", "unknown", "possiblyStale", "behind", "stale"];

/** @typedef {{ value: State, health?: State }} States `health` is absent unless there is a symptom. */

/**
 * Adds to each link of a trace the states of its value and its health. The most urgent workloads and pods
 * come first.
 * @param {Traced} traced
 * @returns {Assessed}
 */
export function assess({ report, links }) {
  const usesOfPod = Map.groupBy(report.consumers, (use) => use.pod);
  const pods = links.filter((link) => link.part === "pod")
    .map((link) => box(link, ofPod(link, usesOfPod.get(link.object) ?? [], report)));

  const podsOfWorkload = Map.groupBy(pods, (pod) => pod.parent);
  const workloads = links.filter((link) => link.part === "workload")
    .map((link) => box(link, ofWorkload(link, podsOfWorkload.get(link.object) ?? [], report)));

  const sources = links.filter((link) => link.part !== "pod" && link.part !== "workload")
    .map((link) => box(link, ofSource(link, report)));
  return { report, links: [...sources, ...workloads.sort(byUrgency), ...pods.sort(byUrgency)] };
}

/**
 * Whether a failed workload has halted the restarts.
 * @param {Trace} report
 */
export function isHalted({ rotations, underWay }) {
  return rotations.some((rotation) => rotation.halt) || underWay.some(({ kind }) => kind === "restartHalted");
}

/**
 * The one state that describes a use best.
 * @param {Consumer} use
 * @param {Trace} report
 */
export function stateOfUse(use, report) {
  return healthOfUse(use, report) ?? valueOfUse(use, report);
}

/**
 * @param {Link} link
 * @param {States} states
 * @returns {Box}
 */
function box(link, { value, health }) {
  return { ...link, ...worst([health, value]) ?? value, value, health };
}

/**
 * @param {Link} link
 * @param {Trace} report
 * @returns {States}
 */
function ofSource(link, report) {
  const { part, label } = link;
  // A generator has no value to compare, and the stored copy has no bearing on who holds which value.
  if (label === "not checked") {
    return { value: { tone: "neutral", label: part === "store" ? "generator" : label } };
  }

  const isBehind = label === "stale" || label === "not refreshed";
  /** @type {State} */
  const value = { tone: isBehind ? "behind" : toneOf(link), label };
  if (part === "secret" && hasValueFailed(report)) {
    return { value, health: { tone: "stale", label: "value failed" } };
  }
  return { value };
}

/** @param {Trace} report */
function hasValueFailed(report) {
  const halted = report.rotations.find((rotation) => rotation.halt);
  return halted ? halted.generations.at(-1)?.failed : isHalted(report);
}

/**
 * @param {Link} link
 * @param {Box[]} pods
 * @param {Trace} report
 * @returns {States}
 */
function ofWorkload(link, pods, report) {
  /** @type {State} */
  const vacant = { tone: isRolling(report) ? "inProgress" : "unknown", label: link.label };
  const value = link.label === "no pod runs" ? vacant : worst(pods.map((pod) => pod.value)) ?? vacant;
  // The pod that has failed may be gone.
  if (hasHalted(link.object, report)) return { value, health: { tone: "stale", label: "failing" } };
  return { value, health: worst(pods.map((pod) => pod.health)) };
}

/**
 * @param {Link} link
 * @param {Consumer[]} uses
 * @param {Trace} report
 * @returns {States}
 */
function ofPod(link, uses, report) {
  const health = worst(uses.map((use) => healthOfUse(use, report)));
  if (link.label === "awaits the sync") return { value: { tone: "behind", label: link.label }, health };

  const values = uses.map((use) => valueOfUse(use, report));
  const own = values.find((value) => value.label === link.label);
  return { value: own ?? worst(values) ?? { tone: toneOf(link), label: link.label }, health };
}

/**
 * The symptom of a use's pod, if its health has made the verdict worse than the state of the value.
 * @param {Consumer} use
 * @param {Trace} report
 * @returns {State | undefined}
 */
function healthOfUse({ state, verdict, evidence, workload }, report) {
  const isOwnVerdict = verdict === state || state === "missing" || state === "silent";
  if (evidence !== "pod" || isOwnVerdict) return undefined;
  if (verdict === "stale") return { tone: "stale", label: "failing" };
  if (hasHalted(workload, report)) return { tone: "stale", label: "not ready" };
  if (isRolling(report)) return { tone: "inProgress", label: "starting" };
  return { tone: "unknown", label: "not ready" };
}

/**
 * @param {Consumer} use
 * @param {Trace} report
 * @returns {State}
 */
function valueOfUse({ state, verdict, certain, evidence, workload }, report) {
  switch (state) {
    case "missing":
      return { tone: "stale", label: "missing" };
    case "current":
      return { tone: "current", label: certain || evidence === "pod" ? "current" : "presumed current" };
    case "unknown":
      if (evidence === "syncPeriod") return { tone: "inProgress", label: "in progress" };
      return { tone: "unknown", label: "unknown" };
    case "stale":
      if (report.workloads.some((it) => it.restarting && it.name === workload)) {
        return { tone: "inProgress", label: "in progress" };
      }
      if (!certain) return { tone: "possiblyStale", label: "possibly stale" };
      return { tone: "behind", label: isHalted(report) ? "held back" : "stale" };
    default:
      return { tone: verdict, label: verdict };
  }
}

/**
 * @param {string} workload
 * @param {Trace} report
 */
function hasHalted(workload, report) {
  return report.underWay.some((change) => change.failedWorkloads.includes(workload));
}

/**
 * Whether a change is under way, and explains everything that is not current.
 * @param {Trace} report
 */
function isRolling(report) {
  return report.standing === "inProgress";
}

/**
 * @param {(State | undefined)[]} states
 * @returns {State | undefined}
 */
function worst(states) {
  return states.filter((state) => state !== undefined).sort(byUrgency)[0];
}

/**
 * @param {State} one
 * @param {State} other
 */
function byUrgency(one, other) {
  return URGENCY.indexOf(other.tone) - URGENCY.indexOf(one.tone);
}
