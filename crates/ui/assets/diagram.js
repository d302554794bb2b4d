// @ts-check
// The diagram of one Secret: store, ExternalSecret, Secret and stored copy, workloads, pods.

/** @import { Child, Life, Link, Part, Traced } from "./types.d.ts" */
import { h, patch, svg } from "./dom.js";
import { badge, count, icon, time } from "./parts.js";

/** The links are ordered worst first, so these limits hide only the least urgent. */
const WORKLOADS = 12;
const PODS = 6;

/** @param {Traced} traced */
export function diagram({ report, links }) {
  const parts = Map.groupBy(links, (link) => link.part);
  const of = (/** @type {Part} */ part) => parts.get(part) ?? [];
  const [secret, copy] = [of("secret")[0], of("atRest")[0]];
  const sources = report.source ? [report.source, ...report.otherSources] : [];
  const stores = of("store").map((link) => {
    const provider = sources.find((source) => source.store === link.object)?.provider;
    const read = time(sources.find((source) => source.externalSecret === link.parent)?.compared);
    return node(link, "source", [provider, read && h("div", {}, "read ", read)], {
      "data-to": id("sync", link.parent),
    });
  });
  const syncs = of("sync").map((link) => {
    const synced = time(sources.find((source) => source.externalSecret === link.object)?.lastSync);
    return node(link, "source", synced && ["last sync ", synced], { "data-to": id("secret", secret.object) });
  });
  const pods = Map.groupBy(of("pod"), (link) => link.parent);
  const branches = of("workload").slice(0, WORKLOADS).map((link) =>
    branch(link, pods.get(link.object) ?? [], secret, report)
  );
  const hidden = of("workload").length - WORKLOADS;
  const { provider, key } = report.atRest;
  const none = (/** @type {string} */ resource, /** @type {string} */ kinds) => {
    const result = report.searched.findLast((search) => search.resource === resource)?.result;
    return result === "forbidden" || result === "failed" ? `${kinds} cannot be listed` : "None was found";
  };
  return h(
    "div.diagram",
    {},
    svg("svg", { class: "edges", "data-drawn": true, "aria-hidden": "true" }),
    column("Store", stores.length ? stores : absent("No store is known")),
    column(
      "ExternalSecret",
      syncs.length ? syncs : absent(report.owner || none("externalsecrets", "ExternalSecrets")),
    ),
    column(
      "Stored copy",
      h(
        "div.joined",
        {},
        node(secret, "secret", report.secret && count(report.secret.keys.length, "key")),
        node(copy, "secret", provider && `${provider}, ${key}`),
      ),
    ),
    h(
      "div.column.consumers",
      {},
      h("div.branch.captions", {}, h("h3", {}, "Workloads"), h("h3", {}, "Pods")),
      h(
        "div.nodes",
        {},
        branches.length ? branches : absent(none("pods", "Pods")),
        hidden > 0 && absent(`and ${count(hidden, "more workload")}`),
      ),
    ),
  );
}

/**
 * @param {Part} part
 * @param {string} object
 */
function id(part, object) {
  return `${part} ${object}`;
}

/**
 * @param {string} caption
 * @param {Child} content
 */
function column(caption, content) {
  return h("div.column", { "data-key": caption }, h("h3", {}, caption), h("div.nodes", {}, content));
}

/** @param {string} text */
function absent(text) {
  return h("div.absent", {}, text);
}

/**
 * The attributes of a button that leads to the card with its evidence.
 * @param {Link} link
 * @param {string} evidence
 */
function attributes(link, evidence) {
  const key = id(link.part, link.object);
  return { "data-key": key, "data-tone": link.verdict, "data-evidence": evidence, "data-stop": true };
}

/**
 * @param {Link} link
 * @param {string} evidence
 * @param {Child} detail
 * @param {Record<string, string>} [edges]
 */
function node(link, evidence, detail, edges) {
  const [kind, ...name] = (link.part === "atRest" ? "At rest" : link.object || "ExternalSecret").split("/");
  return h(
    "button.node",
    { ...attributes(link, evidence), ...edges },
    h("span.kind", {}, icon(link.part === "pod" || link.part === "elsewhere" ? "neutral" : link.part), kind),
    name.length > 0 && h("strong", {}, name.join("/")),
    detail && h("span.detail", {}, detail),
    badge(link.verdict, link.label),
  );
}

/**
 * @param {Link} workload
 * @param {Link[]} pods
 * @param {Link} secret
 * @param {Life} report
 */
function branch(workload, pods, secret, report) {
  const kinds = new Set(
    report.consumers.filter((it) => it.workload === workload.object).map((it) => it.kind),
  );
  const pod = (/** @type {Link} */ link) =>
    h(
      "button.pod",
      { ...attributes(link, "consumers"), "data-from": id("workload", link.parent), title: link.object },
      h("span.mono", {}, link.object),
      badge(link.verdict, link.label),
    );
  return h(
    "div.branch",
    { "data-key": workload.object },
    node(workload, "consumers", [...kinds].join(", "), { "data-from": id("secret", secret.object) }),
    h(
      "div.pods",
      {},
      pods.slice(0, PODS).map(pod),
      pods.length > PODS && h("span.muted", {}, `and ${count(pods.length - PODS, "more pod")}`),
    ),
  );
}

/** Connects the nodes where the browser has placed them. An edge has the tone of the node that names it. */
export function drawEdges() {
  const canvas = document.querySelector(".edges");
  if (!canvas?.parentElement) return;
  const origin = canvas.getBoundingClientRect();
  const all = [...canvas.parentElement.querySelectorAll("button")];
  const boxes = new Map(
    all.map((node) => [node.dataset.key, (node.closest(".joined") ?? node).getBoundingClientRect()]),
  );
  const edges = all.map(({ dataset: { key, from, to, tone } }) => {
    const [start, end] = [boxes.get(from ?? key), boxes.get(to ?? key)];
    if (!start || !end || start === end) return null;
    const [x1, x2] = [start.right - origin.left, end.left - origin.left - 1];
    const [y1, y2] = [start, end].map((box) => box.top + box.height / 2 - origin.top);
    const middle = (x1 + x2 - 6) / 2;
    return svg(
      "g",
      { "data-tone": tone },
      svg("path", { class: "line", d: `M${x1} ${y1}C${middle} ${y1} ${middle} ${y2} ${x2 - 6} ${y2}` }),
      svg("path", { class: "head", d: `M${x2} ${y2}l-7 -4v8z` }),
    );
  });
  patch(canvas, edges);
}
