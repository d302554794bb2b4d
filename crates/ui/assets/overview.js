// @ts-check
// The overview: one page of Secrets, most urgent first. The server orders, filters and pages them.

/** @import { Child, Listing, Row, Session, State } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import {
  age,
  badge,
  badgeOf,
  bar,
  card,
  command,
  count,
  coverage,
  grid,
  icon,
  muted,
  notice,
  number,
  prose,
  report,
  time,
  underWay,
  whole,
} from "./parts.js";
import { changed, href } from "./route.js";

/** @typedef {{ namespace: string, search: string, verdict: string, sort: string, page: string }} Filters */

/**
 * `id` is the server's name for the column. The verdict has none, because its order is the default.
 * @type {{ id: string, name: string, kind?: string, cell: (row: Row) => Child }[]}
 */
const COLUMNS = [
  { id: "", name: "Verdict", cell: (row) => badgeOf(row.verdict) },
  { id: "name", name: "Secret", cell: (row) => secretLink(row) },
  { id: "findings", name: "Findings", cell: findings },
  { id: "owner", name: "Owner", cell: owner },
  { id: "sync", name: "Sync", kind: "short", cell: (row) => row.sync && quiet(row.sync) },
  { id: "rotation", name: "Rotation", kind: "short", cell: rotation },
  { id: "pods", name: "Current pods", kind: "number", cell: pods },
  { id: "age", name: "Age", kind: "number", cell: ageOfValue },
];

/** The most problems that one row shows. The Secret's own page has all. */
const PROBLEMS = 3;
/** The rows on a page of `pageOf`. */
const PAGE = 25;

/** The namespaces that the filter suggests. They outlast the report, which has only the selected one. */
const namespaces = new Set();

/**
 * @param {Feed<Listing>} feed
 * @param {Filters} filters
 * @param {Session} session
 * @returns {Child}
 */
export function overview(feed, filters, session) {
  if (!filters.namespace && feed.data) namespaces.clear();
  const scope = filters.namespace ? `Namespace ${filters.namespace}` : "All namespaces";
  return [
    h("div.heading", {}, h("h1", {}, "Secrets"), muted(scope)),
    toolbar(filters, "Search names, owners and findings", [
      session.namespace,
      ...feed.data?.namespaces ?? [],
    ]),
    report(feed, (listing) => content(listing, filters, session), {
      forbidden: alternatives(filters, session),
    }),
  ];
}

/**
 * @param {{ search: string, namespace: string }} filters
 * @param {string} placeholder
 * @param {string[]} suggestions Namespaces.
 */
export function toolbar({ search, namespace }, placeholder, suggestions) {
  for (const name of suggestions) namespaces.add(name);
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
        placeholder,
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
 * The advice and the form for opening one Secret, for a user who may not list Secrets.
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
 * @param {Session} session
 */
function content(listing, filters, session) {
  const failedLists = listing.searched.some((search) => search.result === "failed");
  const hidden = new Set(listing.searched.filter((it) => it.result === "forbidden").map((it) => it.resource));
  const changes = listing.changing.flatMap((row) => row.changes.map((it) => underWay(it, secretLink(row))));
  const verdicts = listing.groups.map((group) => ({ ...group, size: listing.counts[group.id] }));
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
    changes.length > 0 && card("changes", "Under way", h("ul.findings", {}, changes)),
    listing.total > 0 && tiles("verdict", filters.verdict, verdicts),
    listing.matching > 0 ? rows(listing, filters.sort) : empty(listing, filters),
    listing.counts.possiblyStale > 0 && verification(filters, session),
    coverage(listing),
  ];
}

/**
 * The card with the command that verifies the rows which are possibly stale. The console itself never reads a
 * container.
 * @param {Filters} filters
 * @param {Session} session
 */
function verification({ namespace }, { connectionFlags }) {
  // The server has validated the namespace, so it needs no quotes.
  const scope = namespace ? `--all -n ${namespace}` : "-A";
  return card(
    "verify",
    "Possibly stale",
    h(
      "p",
      {},
      "A pod is older than a write that may have changed a value, or only a label. A Secret's own page can tell ",
      "them apart for about five minutes after the write. At any time, this reads the values in the containers:",
    ),
    command(`coffer trace${connectionFlags} ${scope} --verify`),
  );
}

/**
 * A row of tiles that count the `groups`. A click on one filters the list by it, through `parameter`.
 * @param {string} parameter
 * @param {string} selected
 * @param {(State & { id: string, size: number })[]} groups
 */
export function tiles(parameter, selected, groups) {
  const links = groups.map(({ id, tone, label, size }) =>
    h(
      "a.tile",
      {
        href: changed({ [parameter]: id === selected ? "" : id, page: "" }),
        "aria-current": id === selected && "true",
        "data-tone": size ? tone : "neutral",
      },
      h("strong", {}, number(size)),
      h("span", {}, icon(tone), label),
    )
  );
  return h("nav.tiles", { "aria-label": `Filter by ${parameter}` }, links);
}

/**
 * @param {Listing} listing
 * @param {string} sort
 */
function rows({ secrets, columns, matching, first, page, pages }, sort) {
  const shown = COLUMNS.filter(({ id }) => !id || columns.includes(id));
  return h(
    "section.card.listing",
    {},
    grid(
      shown.map((column) => sortable(column, sort)),
      secrets.map((row) => shown.map(({ cell }) => cell(row))),
      secrets.map(({ namespace, name }) => `${namespace}/${name}`),
    ),
    pager({ first, size: secrets.length, page, pages }, count(matching, "Secret")),
  );
}

/**
 * One page of a list that the browser has in full, and its pager.
 * @template Item
 * @param {Item[]} all
 * @param {string} wanted The page's number in the address.
 * @param {string} noun
 * @param {Child} [note]
 */
export function pageOf(all, wanted, noun, note) {
  const pages = Math.ceil(all.length / PAGE);
  const page = Math.min(pages, Math.max(1, parseInt(wanted) || 1));
  const skipped = (page - 1) * PAGE;
  const shown = all.slice(skipped, skipped + PAGE);
  return {
    shown,
    pager: pager({ first: skipped + 1, size: shown.length, page, pages }, count(all.length, noun), note),
  };
}

/**
 * @param {{ first: number, size: number, page: number, pages: number }} position
 * @param {string} total
 * @param {Child} [note]
 */
export function pager({ first, size, page, pages }, total, note) {
  const turn = (/** @type {string} */ label, /** @type {number} */ to) =>
    h(
      "a.button",
      { id: label.toLowerCase(), href: 1 <= to && to <= pages && changed({ page: `${to}` }) },
      label,
    );
  return h(
    "nav.pager",
    { "aria-label": "Pages" },
    muted(`${number(first)}–${number(first + size - 1)} of ${total}`),
    note,
    pages > 1 && [turn("Previous", page - 1), turn("Next", page + 1)],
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

/**
 * @param {{ namespace: string, name: string }} object
 * @param {string} [secret] The name of its Secret, if that differs.
 */
export function secretLink({ namespace, name }, secret) {
  return h(
    "a.name",
    { href: href(["secrets", namespace, secret || name]), title: `${namespace}/${name}`, "data-stop": true },
    muted(whole(`${namespace}/`)),
    whole(name),
  );
}

/**
 * The cell for a row's owner. It shows only the kind if the owner has the name of its Secret, as most do.
 * @param {Row} row
 */
function owner({ owner, name }) {
  const [kind, own] = owner.split("/");
  return own === name ? h("span", { title: owner }, kind) : prose(owner);
}

/** @param {Row} row */
function ageOfValue(row) {
  return row.age && [row.age.basis === "atLeast" && muted("at least "), age(row.age.since)];
}

/**
 * The cell with a row's findings, and below them the objects that have a problem. Rotations and restarts have
 * their own card.
 * @param {Row} row
 */
function findings({ findings, problems }) {
  const line = (/** @type {Row["problems"][number]} */ { object, since, badge }) =>
    h(
      "div.problem",
      { "data-tone": badge.tone },
      prose(object),
      " ",
      h("span.kind", {}, badge.label),
      since && [" ", h("span.whole", {}, "for ", age(since))],
    );
  return [
    findings.map(({ text, tone }, index) => [index > 0 && "; ", tone ? badge(tone, text) : prose(text)]),
    problems.slice(0, PROBLEMS).map(line),
    problems.length > PROBLEMS && h("div.problem", {}, `and ${number(problems.length - PROBLEMS)} more`),
  ];
}

/** @param {State} state A neutral one gets no badge. */
function quiet({ tone, label }) {
  return tone === "neutral" ? muted(label) : badge(tone, label);
}

/** @param {Row} row */
function rotation({ rotation, rotated }) {
  return rotation ? quiet(rotation) : rotated && h("span", {}, "rotated ", time(rotated));
}

/** @param {Row} row */
function pods({ pods, currentPods, podsByTone }) {
  return pods > 0 &&
    h("span.progress", {}, `${number(currentPods)} of ${number(pods)}`, bar(podsByTone, pods));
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
