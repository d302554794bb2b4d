// @ts-check
// The overview: one page of Secrets, most urgent first. The server orders, filters and pages them.

/** @import { Child, Listing, Row, Session, Standing } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import {
  age,
  badge,
  bar,
  command,
  count,
  coverage,
  grid,
  icon,
  muted,
  notice,
  number,
  report,
  STANDINGS,
  time,
  underWay,
  verdictBadge,
} from "./parts.js";
import { changed, href } from "./route.js";

/** @typedef {{ namespace: string, search: string, verdict: string, sort: string, page: string }} Filters */

/**
 * `id` is the server's name for the column. The verdict has none, because its order is the default.
 * @type {{ id: string, name: string, kind?: string, cell: (row: Row) => Child }[]}
 */
const COLUMNS = [
  { id: "", name: "Verdict", cell: verdict },
  { id: "name", name: "Secret", cell: link },
  { id: "findings", name: "Findings", cell: findings },
  { id: "owner", name: "Owner", cell: (row) => row.owner },
  { id: "sync", name: "Sync", kind: "short", cell: sync },
  { id: "rotation", name: "Rotation", kind: "short", cell: rotation },
  { id: "pods", name: "Current pods", kind: "number", cell: pods },
  { id: "changed", name: "Changed", kind: "number", cell: (row) => time(row.changed) },
  { id: "age", name: "Age", kind: "number", cell: (row) => age(row.created) },
];

/** Suggestions for the filter. They outlast the report, which has only the selected namespace. */
const namespaces = new Set();

/**
 * @param {Feed<Listing>} feed
 * @param {Filters} filters
 * @param {Session} session
 * @returns {Child}
 */
export function overview(feed, filters, session) {
  if (!filters.namespace && feed.data) namespaces.clear();
  for (const name of [session.namespace, ...feed.data?.namespaces ?? []]) namespaces.add(name);
  const scope = filters.namespace ? `Namespace ${filters.namespace}` : "All namespaces";
  return [
    h("div.heading", {}, h("h1", {}, "Secrets"), muted(scope)),
    toolbar(filters),
    report(feed, (listing) => content(listing, filters), { forbidden: alternatives(filters, session) }),
  ];
}

/** @param {Filters} filters */
function toolbar({ search, namespace }) {
  const input = { type: "search", autocomplete: "off", spellcheck: "false", maxlength: 253 };
  return h(
    "div.toolbar",
    { role: "search" },
    h(
      "label.field.wide",
      {},
      icon("search"),
      h("input", {
        ...input,
        id: "search",
        value: search,
        "aria-label": "Search",
        placeholder: "Search names, owners and findings",
      }),
      h("kbd", {}, "/"),
    ),
    h(
      "label.field",
      {},
      muted("Namespace"),
      h("input", { ...input, id: "namespace", value: namespace, list: "namespaces", placeholder: "all" }),
    ),
    h("datalist", { id: "namespaces" }, [...namespaces].sort().map((value) => h("option", { value }))),
  );
}

/**
 * The ways forward for a user who may not list the Secrets.
 * @param {Filters} filters
 * @param {Session} session
 */
function alternatives({ namespace }, session) {
  const name = h("input", {
    name: "secret",
    required: true,
    "aria-label": "Secret",
    placeholder: "NAMESPACE/NAME",
  });
  return [
    h("p", {}, "Enter a namespace above in which you may list Secrets, or open one that you may get:"),
    h(
      "form.toolbar",
      { id: "open", "data-namespace": namespace || session.namespace },
      h("label.field", {}, name),
      h("button", {}, "Open"),
    ),
  ];
}

/**
 * @param {Listing} listing
 * @param {Filters} filters
 */
function content(listing, filters) {
  const failedLists = listing.searched.some((search) => search.result === "failed");
  const hidden = new Set(listing.searched.filter((it) => it.result === "forbidden").map((it) => it.resource));
  return [
    hidden.size > 0 &&
    h(
      "p.muted",
      {},
      `You may not list ${
        count(hidden.size, "kind")
      } of objects, or not everywhere, so references can be missed.`,
    ),
    failedLists && h("div.banner", {}, icon("warning"), h("div", {}, listing.summary)),
    underWay(listing.changing.flatMap((row) => row.underWay.map((it) => ({ ...it, subject: link(row) })))),
    listing.total > 0 && tiles(listing.counts, filters.verdict),
    listing.matching > 0 ? rows(listing, filters.sort) : empty(listing, filters),
    coverage(listing),
  ];
}

/**
 * @param {Record<Standing, number>} counts
 * @param {string} selected
 */
function tiles(counts, selected) {
  const kinds = /** @type {[Standing, string][]} */ (Object.entries(STANDINGS));
  const tile = (/** @type {[Standing, string]} */ [verdict, label]) =>
    h(
      "a.tile",
      {
        href: changed({ verdict: verdict === selected ? "" : verdict, page: "" }),
        "aria-current": verdict === selected && "true",
        "data-tone": counts[verdict] ? verdict : "neutral",
      },
      h("strong", {}, number(counts[verdict])),
      h("span", {}, icon(verdict), label),
    );
  return h("nav.tiles", { "aria-label": "Filter by verdict" }, kinds.map(tile));
}

/**
 * @param {Listing} listing
 * @param {string} sort
 */
function rows({ secrets, columns, matching, first, page, pages }, sort) {
  const shown = COLUMNS.filter(({ id }) => !id || columns.includes(id));
  const turn = (/** @type {string} */ label, /** @type {number} */ to) =>
    h(
      "a.button",
      { id: label.toLowerCase(), href: 1 <= to && to <= pages && changed({ page: `${to}` }) },
      label,
    );
  return h(
    "section.card.listing",
    {},
    grid(
      shown.map((column) => sortable(column, sort)),
      secrets.map((row) => shown.map(({ cell }) => cell(row))),
      secrets.map(({ namespace, name }) => `${namespace}/${name}`),
    ),
    h(
      "nav.pager",
      { "aria-label": "Pages" },
      muted(`${number(first)}–${number(first + secrets.length - 1)} of ${count(matching, "Secret")}`),
      pages > 1 && [turn("Previous", page - 1), turn("Next", page + 1)],
    ),
  );
}

/**
 * A column whose heading sorts by it, or reverses the order.
 * @param {(typeof COLUMNS)[number]} column
 * @param {string} sort
 * @returns {Parameters<typeof grid>[0][number]}
 */
function sortable({ id, name, kind }, sort) {
  const head = h("a.sort", { href: changed({ sort: id && sort === id ? `-${id}` : id, page: "" }) }, name);
  if (sort === (id && `-${id}`)) return { name, kind, head, sort: "descending" };
  return { name, kind, head, sort: sort === id ? "ascending" : undefined };
}

/** @param {Row} row */
function verdict(row) {
  if (row.standing === "inProgress") return badge(row.standing, STANDINGS.inProgress);
  if (row.verdict === "stale" && !row.exists) return badge(row.verdict, "missing");
  if (row.verdict === "stale" && row.failingPods > 0) return badge(row.verdict, "failing");
  if (row.verdict === "unknown" && row.unreadyPods > 0) return badge(row.verdict, "not ready");
  if (!row.standing) return verdictBadge(row);
  return badge(row.standing, row.standing === "stale" ? "stale" : STANDINGS[row.standing]);
}

/** @param {Row} row */
function link({ namespace, name }) {
  return h(
    "a.name",
    { href: href(["secrets", namespace, name]), "data-stop": true },
    muted(`${namespace}/`),
    name,
  );
}

/** @param {Row} row */
function findings(row) {
  return row.findings.map((finding, index) => [
    index > 0 && "; ",
    // A row has only the text of its findings. This one comes from `certificate` in trace/src/judge.rs.
    finding.startsWith("the certificate expires") ? badge("warning", finding) : finding,
  ]);
}

/** @param {Row} row */
function sync({ sync }) {
  return sync === "synced" ? muted(sync) : sync && badge("stale", sync);
}

/** @param {Row} row */
function rotation({ rotation }) {
  if (!rotation) return null;
  const { stage, stuck, generation, delivered } = rotation;
  if (stuck) return badge("stale", `${stage}, stuck`);
  if (stage !== "finished") return badge("inProgress", stage);
  return generation > 1 ? h("span", {}, "rotated ", time(delivered)) : muted("first value");
}

/** @param {Row} row */
function pods({ pods, stalePods, unknownPods, possiblyStalePods, restartingPods, updatingPods }) {
  const current = pods - stalePods - unknownPods;
  return pods > 0 && h(
    "span.progress",
    {},
    `${number(current)} of ${number(pods)}`,
    bar([
      ["current", current],
      ["inProgress", restartingPods + updatingPods],
      ["unknown", unknownPods - updatingPods + possiblyStalePods],
      ["stale", stalePods - possiblyStalePods - restartingPods],
    ], pods),
  );
}

/**
 * @param {Listing} listing
 * @param {Filters} filters
 */
function empty({ total }, { namespace, sort }) {
  if (total > 0) {
    const clear = h("a.button", { href: href([], { namespace, sort }) }, "Clear the filters");
    return notice(
      "search",
      "No Secret matches",
      h("p", {}, `The filters hide ${count(total, "Secret")}.`),
      clear,
    );
  }
  return notice(
    "secret",
    namespace ? "This namespace has no Secrets" : "This cluster has no Secrets",
    h("p", {}, "New ones appear here by themselves. To see a rotation in a temporary cluster, run:"),
    command("coffer demo"),
  );
}
