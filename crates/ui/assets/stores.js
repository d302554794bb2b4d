// @ts-check
// The installation as `coffer check` sees it, and every store.

/** @import { Checked, CheckFinding, Child, Severity, StoreRow, Tone } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import { toolbar } from "./overview.js";
import { badge, card, icon, muted, number, prose, report, ROWS, table } from "./parts.js";

/** The most ExternalSecrets that one finding lists. */
const OBJECTS = 5;

/** @type {Record<Severity, Tone>} From most to least urgent. */
const TONES = { error: "stale", unknown: "unknown", warning: "warning", ok: "current" };

/** @type {Record<string, string>} */
const PARTS = {
  crds: "CRDs",
  operator: "Operator",
  rotations: "Rotations",
  stores: "Stores",
  externalSecrets: "ExternalSecrets",
};

/**
 * @param {Feed<Checked>} feed
 * @param {{ namespace: string, search: string }} filters
 * @param {string} ownNamespace The namespace of the kubeconfig's context.
 * @returns {Child}
 */
export function storesPage(feed, filters, ownNamespace) {
  const scope = filters.namespace ? `Namespace ${filters.namespace}` : "All namespaces";
  const namespaces = feed.data?.stores.map((store) => store.namespace).filter(Boolean) ?? [];
  return [
    h("div.heading", {}, h("h1", {}, "Stores and operator"), muted(scope)),
    toolbar(filters, "Search stores", [ownNamespace, ...namespaces]),
    report(feed, ({ findings, stores }) => [
      card(
        "installation",
        "Installation",
        h("ul.findings", {}, findings.slice(0, ROWS).map(finding)),
        h("p.muted", {}, "coffer check lists everything, and also tests the webhook."),
      ),
      stores.length > 0 && card("stores", "Stores", storeTable(stores, filters.search)),
    ]),
  ];
}

/**
 * The warning above a list whose states no operator updates.
 * @param {Feed<{ problem: string | null }>} feed
 * @param {string} link The link to the page of the installation.
 */
export function operatorWarning({ data, isLive }, link) {
  return isLive && data?.problem && h(
    "div.banner",
    { id: "operator", role: "alert" },
    icon("warning"),
    h("div", {}, `Warning: ${data.problem}. `, h("a", { href: link }, "Check the installation")),
  );
}

/** @param {CheckFinding} finding */
function finding({ check, severity, message, remedy, objects = [] }) {
  const tone = TONES[severity];
  const lines = objects.slice(0, OBJECTS).map(({ namespace, name, message }) =>
    h("p.muted", {}, prose(`${namespace}/${name}${message ? `: ${message}` : ""}`))
  );
  return h(
    "li",
    { "data-tone": tone },
    h("span.mark", { role: "img", "aria-label": severity }, icon(tone)),
    h(
      "div",
      {},
      h("p", {}, h("strong", {}, PARTS[check] ?? check), ": ", prose(message)),
      lines,
      objects.length > OBJECTS && h("p.muted", {}, `and ${number(objects.length - OBJECTS)} more`),
      remedy && h("p", {}, h("strong", {}, "Fix: "), prose(remedy)),
    ),
  );
}

/**
 * The stores that match, the worst first.
 * @param {StoreRow[]} stores
 * @param {string} search
 */
function storeTable(stores, search) {
  const words = search.toLowerCase().split(/\s+/);
  const order = Object.keys(TONES);
  const found = stores
    .filter((store) =>
      words.every((word) => `${nameOf(store)} ${store.provider}`.toLowerCase().includes(word))
    )
    .sort((one, other) => order.indexOf(one.severity) - order.indexOf(other.severity));
  if (found.length === 0) return h("p.muted", {}, "No store matches.");

  const rows = found.slice(0, ROWS).map((store) => [
    badge(TONES[store.severity], stateOf(store)),
    prose(nameOf(store)),
    store.kind,
    store.provider,
    store.severity !== "ok" && store.message && prose(store.message),
    number(store.externalSecrets),
  ]);
  return [
    table(["State", "Store", "Kind", "Provider", "Cause", "#ExternalSecrets"], rows),
    found.length > ROWS && h("p.muted", {}, `Search to see the other ${number(found.length - ROWS)}.`),
  ];
}

/** @param {StoreRow} store */
function nameOf({ namespace, name }) {
  return namespace ? `${namespace}/${name}` : name;
}

/** @param {StoreRow} store */
function stateOf({ severity, message }) {
  if (severity === "ok") return "ready";
  return message ? "not ready" : "no status";
}
