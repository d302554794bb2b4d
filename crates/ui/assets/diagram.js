// @ts-check
// The diagram of one Secret: store, ExternalSecret, Secret and stored copy, workloads, pods.

/** @import { Box, Child, Part, Trace, Traced } from "./types.d.ts" */
import { h, patch, svg } from "./dom.js";
import { badgeOf, count, icon, ROWS, some, time } from "./parts.js";
import { changed } from "./route.js";

/** The most workloads, and pods of each, that are drawn. The least urgent ones are left out. */
const WORKLOADS = 12;
const PODS = 6;

/** What a report has instead of the provider of a store that it could not read. */
const UNREAD_STORES = ["not found", "not visible"];

/**
 * The diagram of one Secret. A column that is known to be empty is omitted, and one that could not be read
 * says so.
 * @param {Traced} traced
 * @param {boolean} expanded Whether each current workload has its own node.
 */
export function diagram(traced, expanded) {
  const { report, links } = traced;
  const parts = Map.groupBy(links, (link) => link.part);
  const of = (/** @type {Part} */ part) => parts.get(part) ?? [];
  const [secret, copy] = [of("secret")[0], of("atRest")[0]];
  const sources = report.source ? [report.source, ...report.otherSources] : [];
  const stores = of("store").map((link) => {
    const description = sources.find((source) => source.store === link.object)?.provider ?? "";
    // A store that was read is described by its provider and its address.
    const provider = !UNREAD_STORES.includes(description) && description.split(" ")[0];
    const read = link.tone !== "neutral" &&
      time(sources.find((source) => source.externalSecret === link.parent)?.compared);
    return node(link, "source", [provider, read && h("div", {}, "read ", read)], {
      "data-to": id("sync", link.parent),
    });
  });
  const toSecret = { "data-to": id("secret", secret.object) };
  const syncs = of("sync").map((link) => {
    const synced = time(sources.find((source) => source.externalSecret === link.object)?.lastSync);
    return node(link, "source", synced && ["last sync ", synced], toSecret);
  });
  const conditions = some(report.ownerConditions.map(({ type, status }) => `${type}=${status}`));
  const owned = report.owner && !report.source && node(of("sync")[0], "source", conditions, toSecret);
  const { provider, key } = report.atRest;
  const unlisted = (/** @type {string} */ resource, /** @type {string} */ kinds) => {
    const result = report.searched.findLast((search) => search.resource === resource)?.result;
    return (result === "forbidden" || result === "failed") && absent(`${kinds} cannot be listed`);
  };
  const writers = owned || (syncs.length > 0 ? syncs : unlisted("externalsecrets", "ExternalSecrets"));
  const users = of("workload").length > 0 ? branches(traced, secret, expanded) : unlisted("pods", "Pods");
  return [
    h(
      "div.diagram",
      {},
      svg("svg", { class: "edges", "data-drawn": true, "aria-hidden": "true" }),
      stores.length > 0 && column("Store", stores),
      writers && column(owned ? "Owner" : "ExternalSecret", writers),
      column(
        "Stored copy",
        h(
          "div.joined",
          {},
          node(secret, "secret", report.secret && count(report.secret.keys.length, "key")),
          node(copy, "secret", provider && `${provider}, ${key}`),
        ),
      ),
      users && h(
        "div.column.consumers",
        {},
        h("div.branch.captions", {}, h("h3", {}, "Workloads"), h("h3", {}, "Pods")),
        h("div.nodes", {}, users),
      ),
    ),
    !users && h("p.muted", {}, "No pod was found that uses it."),
  ];
}

/**
 * The workloads whose pods are all up to date.
 * @param {Box[]} links
 */
export function currentWorkloads(links) {
  return links.filter((link) => link.part === "workload" && link.tone === "current");
}

/**
 * The link that expands or collapses the current workloads on the whole page.
 * @param {boolean} expanded
 * @param {string} what
 */
export function expander(expanded, what) {
  const link = {
    href: changed({ workloads: expanded ? "" : "all" }),
    "aria-expanded": `${expanded}`,
    "data-stop": true,
  };
  return h("a.expander", link, `${expanded ? "Collapse" : "Show"} ${what}`);
}

/**
 * The diagram's rows of workloads with their pods: first those that need attention, then the current ones.
 * @param {Traced} traced
 * @param {Box} secret
 * @param {boolean} expanded
 */
function branches({ report, links }, secret, expanded) {
  const pods = Map.groupBy(links.filter((link) => link.part === "pod"), (link) => link.parent);
  const behind = links.filter((link) => link.part === "workload" && link.tone !== "current");
  const current = currentWorkloads(links);
  const first = (/** @type {Box[]} */ all, /** @type {number} */ limit) => [
    all.slice(0, limit).map((link) => branch(link, pods.get(link.object) ?? [], secret, report)),
    all.length > limit && absent(`and ${count(all.length - limit, "more workload")}`),
  ];
  if (current.length === 0) return first(behind, WORKLOADS);
  const group = current.length === 1
    ? current[0]
    : { ...current[0], object: `Workloads/${current.length} current` };
  const names = current.length > 1 && some(current.map((link) => link.object.replace(/^.*?\//, "")));
  const size = current.reduce((sum, link) => sum + (pods.get(link.object)?.length ?? 0), 0);
  return [
    first(behind, WORKLOADS),
    // It stays above the expanded workloads, so the link keeps its place and the focus.
    h(
      "div.branch",
      { "data-key": "current" },
      expanded ? h("span") : node(group, "consumers", names, { "data-from": id("secret", secret.object) }),
      expander(expanded, count(size, "current pod")),
    ),
    expanded && first(current, ROWS),
  ];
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
 * @param {Box} link
 * @param {string} evidence
 */
function attributes(link, evidence) {
  const key = id(link.part, link.object);
  return { "data-key": key, "data-tone": link.tone, "data-evidence": evidence, "data-stop": true };
}

/**
 * @param {Box} link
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
    name.length > 0 && h("strong", { title: name.join("/") }, name.join("/")),
    detail && h("span.detail", {}, detail),
    states(link),
  );
}

/** @param {Box} link */
function states({ health, value }) {
  return h("span.states", {}, [health, value].map((state) => state && badgeOf(state)));
}

/**
 * @param {Box} workload
 * @param {Box[]} pods
 * @param {Box} secret
 * @param {Trace} report
 */
function branch(workload, pods, secret, report) {
  const kinds = new Set(
    report.consumers.filter((it) => it.workload === workload.object).map((it) => it.kind),
  );
  const pod = (/** @type {Box} */ link) =>
    h(
      "button.pod",
      { ...attributes(link, "consumers"), "data-from": id("workload", link.parent), title: link.object },
      h("span.mono", {}, link.object),
      states(link),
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
