// @ts-check
// The installation as `coffer check` sees it, and every store.

/** @import { Checked, CheckFinding, Child, Severity, StoreRow, Tone, Warning } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import { secretLink, toolbar } from "./overview.js";
import { badge, card, icon, muted, number, prose, report, ROWS, table, time } from "./parts.js";

/** The most ExternalSecrets that one finding lists before it is opened. */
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
    ], { forbidden: h("p", {}, "Enter a namespace above in which you may list ExternalSecrets.") }),
  ];
}

/**
 * The warning above a report whose states no operator is known to update.
 * @param {Feed<{ warning: Warning | null }>} feed
 * @param {string} link The link to the page of the installation.
 */
export function operatorWarning({ data, failure }, link) {
  return !failure && data?.warning && h(
    "div.banner",
    { id: "operator", role: "alert", "data-tone": data.warning.tone },
    icon(data.warning.tone),
    h("div", {}, `Warning: ${data.warning.message}. `, h("a", { href: link }, "Check the installation")),
  );
}

/** @param {CheckFinding} finding */
function finding({ check, severity, message, remedy, objects = [] }) {
  const tone = TONES[severity];
  const lines = objects.map((object) =>
    h("p.muted", {}, secretLink(object, object.secret), object.message && prose(`: ${object.message}`))
  );
  return h(
    "li",
    { "data-tone": tone },
    h("span.mark", { role: "img", "aria-label": severity }, icon(tone)),
    h(
      "div",
      {},
      h("p", {}, h("strong", {}, PARTS[check] ?? check), ": ", prose(message)),
      lines.slice(0, OBJECTS),
      lines.length > OBJECTS &&
        h(
          "details",
          {},
          h("summary", {}, `and ${number(lines.length - OBJECTS)} more`),
          lines.slice(OBJECTS),
        ),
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
    badge(TONES[store.severity], store.state),
    prose(nameOf(store)),
    store.kind,
    store.provider,
    store.severity !== "ok" && store.message && prose(store.message),
    time(store.checked) ?? muted("unknown"),
    number(store.externalSecrets),
  ]);
  return [
    table(["State", "Store", "Kind", "Provider", "Cause", "Checked", "#ExternalSecrets"], rows),
    found.length > ROWS && h("p.muted", {}, `Search to see the other ${number(found.length - ROWS)}.`),
  ];
}

/** @param {StoreRow} store */
function nameOf({ namespace, name }) {
  return namespace ? `${namespace}/${name}` : name;
}
