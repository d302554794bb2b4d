// @ts-check
// The cards with the evidence about one Secret: its consumers, source, stored copy and other holders.

/** @import { Child, Consumer, Session, Source, Trace, Traced } from "./types.d.ts" */
import { currentWorkloads, expander } from "./diagram.js";
import { h } from "./dom.js";
import {
  badge,
  badgeOf,
  card,
  count,
  facts,
  mono,
  muted,
  number,
  omitted,
  prose,
  ROWS,
  table,
  time,
} from "./parts.js";
import { href } from "./route.js";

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

/** @type {Record<string, string>} */
const COPIES = {
  sameRemoteKey: "same remote key",
  lastApplied: "last-applied annotation",
  helmRelease: "Helm release",
  sameValue: "same value",
  oldValue: "old value",
  kubernetesProvider: "kubernetes provider",
};

/**
 * @param {Traced} traced
 * @param {boolean} expanded Whether the uses of current workloads are listed.
 */
export function consumers({ report, links, uses: states }, expanded) {
  const current = new Set(currentWorkloads(links).map((link) => link.object));
  const uses = report.consumers.map((it, index) => ({ ...it, badge: states[index] }))
    .filter((it) => expanded || !current.has(it.workload));
  const same = (/** @type {Consumer} */ it) =>
    JSON.stringify([it.workload, it.kind, it.place, it.state, it.message]);
  const groups = ["stale", "unknown", "current"].flatMap((verdict) => [
    ...Map.groupBy(uses.filter((it) => it.verdict === verdict), same).values(),
  ]);
  const rows = groups.slice(0, ROWS).map(([use, ...others]) => [
    badgeOf(use.badge),
    [
      prose(use.workload),
      h("div.muted.mono", {}, prose(use.pod), others.length > 0 && ` and ${number(others.length)} more`),
    ],
    [
      use.kind,
      use.place && muted(" · ", PLACES[use.kind], use.place),
      h("div.muted.mono", {}, use.keys.join(", ")),
    ],
    [use.message, h("div.muted", {}, EVIDENCE[use.evidence] ?? use.evidence)],
  ]);
  return report.consumers.length > 0 &&
    card(
      "consumers",
      ["Consumers", muted("compared with the Secret")],
      rows.length > 0 && table(["Verdict", "Pods", "Use", "Evidence"], rows),
      omitted(groups),
      current.size > 0 && expander(expanded, count(current.size, "current workload")),
    );
}

/**
 * @param {Trace} trace
 * @param {Session} session
 */
export function sources({ source, otherSources, owner, ownerConditions }, { sourceSeconds }) {
  const all = source ? [source, ...otherSources] : [];
  const conditions = ownerConditions.slice(0, ROWS).map(({ type, status, reason }) => [type, status, reason]);
  const managed = owner && !all.some((it) => it.externalSecret === owner) && [
    facts([["Owner", owner]]),
    conditions.length > 0 && table(["Condition", "Status", "Reason"], conditions),
  ];
  const age = source && sourceSeconds &&
    h("p.muted", {}, `The store is read every ${sourceSeconds} s, and when the Secret changes.`);
  return (source || managed) && card("source", "Source", managed, all.map(sourceFacts), age);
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

/** @param {Trace} trace */
export function stored({ secret, atRest }) {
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

/** @param {Traced} traced */
export function elsewhere({ report, copies: states }) {
  const { references, uncheckedHolders = [] } = report;
  const copies = report.copies.map((it, index) => ({ ...it, badge: states[index] }));
  return [
    list(
      "holders",
      "Unchecked holders",
      uncheckedHolders,
      ["State", "Object", "Namespace", "Use", "Match"],
      (it) => [
        it.acknowledged ? badge("neutral", "acknowledged") : badge("unknown", "not checked"),
        it.object,
        it.namespace,
        it.usage,
        it.confidence,
      ],
    ),
    list("copies", "Copies", copies, ["Verdict", "Object", "Namespace", "Kind", "Evidence"], (it) => [
      badgeOf(it.badge),
      it.object.startsWith("Secret/")
        ? h("a", { href: href(["secrets", it.namespace, it.object.replace("Secret/", "")]) }, it.object)
        : it.object,
      it.namespace,
      COPIES[it.kind] ?? it.kind,
      it.message,
    ]),
    list("references", "References", references, ["Object", "Namespace", "Use"], (it) => [
      it.object,
      it.namespace,
      [it.usage, " ", it.missing && badge("stale", `missing ${it.missing}`)],
    ]),
  ];
}

/**
 * A card with one table, or nothing.
 * @template Item
 * @param {string} id
 * @param {string} heading
 * @param {Item[]} items
 * @param {string[]} columns
 * @param {(item: Item) => Child[]} cells
 */
function list(id, heading, items, columns, cells) {
  return items.length > 0 &&
    card(id, heading, table(columns, items.slice(0, ROWS).map(cells)), omitted(items));
}
