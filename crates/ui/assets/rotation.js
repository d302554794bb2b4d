// @ts-check
// The rotation of one Secret: its stages and timeline, and as evidence its generations and history.

/** @import { Child, Generation, Rotation, Tone, Trace, Traced } from "./types.d.ts" */
import { h } from "./dom.js";
import { chart, historyTable, legend } from "./generations.js";
import { badge, card, muted, some, table, time } from "./parts.js";

/** Each stage, with its name once it has ended. */
const STAGES = [
  ["issuing", "issued"],
  ["delivering", "delivered"],
  ["rolling", "rolled"],
  ["verifying", "verified"],
  ["retiring", "retired"],
];

/** @type {Record<Generation["fate"], Tone>} */
const TONES = {
  current: "current",
  kept: "behind",
  retiring: "behind",
  revoked: "neutral",
  unused: "neutral",
};

/**
 * @param {Traced} traced
 * @returns {Child}
 */
export function rotation({ report: { rotations, credentialExpires }, stages: tones, isPaused }) {
  const next = time(rotations.flatMap((record) => record.next ?? []).sort()[0]);
  const expiry = time(credentialExpires);
  return (rotations.length > 0 || expiry) && card(
    "rotation",
    [
      "Rotation",
      isPaused && badge("warning", "paused"),
      h("span.progress", {}, next && muted("next ", next), expiry && muted("credential's expiry ", expiry)),
    ],
    rotations.map((record, index) => [
      stages(record, tones[index]),
      record.keptUntil && h("p", {}, `The replaced credential stays valid until ${record.keptUntil}.`),
      timeline(record),
    ]),
    rotations.length > 0 && legend(),
  );
}

/** @param {Trace} trace */
export function generations({ rotations }) {
  return rotations.length > 0 && card(
    "generations",
    "Generations",
    rotations.map((record) => [generationTable(record), historyTable(record.history ?? [])]),
  );
}

/**
 * @param {Rotation} record
 * @param {Tone} tone That of the stage which has not ended.
 */
function stages({ stage, generations }, tone) {
  if (stage === "finished" && generations.length < 2) {
    return h(
      "p",
      {},
      "The operator has seen no earlier value, so it has searched for none and revoked none.",
    );
  }
  const open = stage === "finished" ? STAGES.length : STAGES.findIndex(([name]) => name === stage);
  const item = (/** @type {string[]} */ [name, ended], /** @type {number} */ index) => {
    if (index < open) return h("li", { "data-tone": "current" }, ended);
    if (index > open) return h("li", {}, name);
    return h("li", { "data-tone": tone, "aria-current": "step" }, name);
  };
  return h("ol.stages", { "aria-label": "Stages" }, STAGES.map(item));
}

/** @param {Rotation} record */
function timeline({ generations, history, next }) {
  const credentials = generations.filter(({ fate }) => fate !== "revoked" && fate !== "unused")
    .map((it) => ({ ...it, generation: it.number, state: it.fate }));
  return chart({ credentials, history, next });
}

/** @param {Rotation} record */
function generationTable({ generations, holders = [], verified }) {
  const state = (/** @type {Generation} */ { fate }) => fate === "unused" ? "not revoked" : fate;
  const row = (/** @type {Generation} */ it) => [
    `Generation ${it.number}`,
    badge(it.failed ? "stale" : TONES[it.fate], it.failed ? `${state(it)}, failed` : state(it)),
    time(it.delivered),
    time(it.expires),
    time(it.limit),
  ];
  const headings = ["Credential", "State", "Delivered", "Expiry", "Renewals end"];
  // The record does not say which earlier generation a holder has.
  const isHeld = holders.length > 0 && generations.slice(0, -1).some((it) => verified <= it.number);
  return [
    table(headings, generations.map(row).reverse()),
    isHeld && h("p", {}, `Possible holders of an earlier value: ${some(holders)}`),
  ];
}
