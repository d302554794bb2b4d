// @ts-check
// The overview: one page of Secrets, most urgent first. The server orders, filters and pages them.

/** @import { Child, Listing, Row, Session, Verdict } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import {
  badge,
  command,
  count,
  coverage,
  icon,
  muted,
  notice,
  number,
  report,
  table,
  verdictBadge,
} from "./parts.js";
import { changed, href } from "./route.js";

/** @typedef {{ namespace: string, search: string, verdict: string, page: string }} Filters */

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
        placeholder: "Search names and findings",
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
    listing.total > 0 && tiles(listing.counts, filters.verdict),
    listing.matching > 0 ? rows(listing) : empty(listing, filters),
    coverage(listing),
  ];
}

/**
 * @param {Record<Verdict, number>} counts
 * @param {string} selected
 */
function tiles(counts, selected) {
  /** @type {[Verdict, string][]} */
  const kinds = [["stale", "stale or broken"], ["unknown", "unknown"], ["current", "current"]];
  const tile = (/** @type {[Verdict, string]} */ [verdict, label]) =>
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

/** @param {Listing} listing */
function rows({ secrets, matching, first, page, pages }) {
  const turn = (/** @type {string} */ label, /** @type {number} */ to) =>
    h(
      "a.button",
      { id: label.toLowerCase(), href: 1 <= to && to <= pages && changed({ page: `${to}` }) },
      label,
    );
  return h(
    "section.card.listing",
    {},
    table(
      ["Verdict", "Secret", "Findings", "Sync", "#Pods"],
      secrets.map(cells),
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

/** @param {Row} row */
function cells(row) {
  const link = { href: href(["secrets", row.namespace, row.name]), "data-stop": true };
  return [
    row.verdict === "stale" && !row.exists ? badge(row.verdict, "missing") : verdictBadge(row),
    h("a.name", link, muted(`${row.namespace}/`), row.name),
    row.findings.map((finding, index) => [
      index > 0 && "; ",
      // A row has only the text of its findings. This one comes from `certificate` in trace/src/judge.rs.
      finding.startsWith("the certificate expires") ? badge("warning", finding) : finding,
    ]),
    row.sync === "synced" ? muted(row.sync) : row.sync && badge("stale", row.sync),
    number(row.pods),
  ];
}

/**
 * @param {Listing} listing
 * @param {Filters} filters
 */
function empty({ total }, { namespace }) {
  if (total > 0) {
    const clear = h("a.button", { href: href([], { namespace }) }, "Clear the filters");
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
