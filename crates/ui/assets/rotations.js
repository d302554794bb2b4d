// @ts-check
// Every rotating credential with its timeline. Those that need a person come first.

/** @import { Child, ListedRotation, Session, Tone } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import { chart, historyTable, legend } from "./generations.js";
import { pageOf, secretLink, tiles, toolbar } from "./overview.js";
import { badgeOf, command, facts, muted, notice, prose, report, time } from "./parts.js";
import { changed, href } from "./route.js";

/** @typedef {Record<"namespace" | "search" | "state" | "page" | "history", string>} Filters */

/** @type {{ id: string, tone: Tone, label: string }[]} From most to least urgent. */
const GROUPS = [
  { id: "stalled", tone: "stale", label: "need a person" },
  { id: "unknown", tone: "unknown", label: "unknown" },
  { id: "inProgress", tone: "inProgress", label: "in progress" },
  { id: "paused", tone: "warning", label: "paused" },
  { id: "ready", tone: "current", label: "healthy" },
];

/**
 * @param {Feed<{ items: ListedRotation[] }>} feed
 * @param {Filters} filters
 * @param {Session} session
 * @returns {Child}
 */
export function rotationsPage(feed, filters, session) {
  const scope = filters.namespace ? `Namespace ${filters.namespace}` : "All namespaces";
  const namespaces = [session.namespace, ...feed.data?.items.map((it) => it.metadata.namespace) ?? []];
  const forbidden = h("p", {}, "Enter a namespace above in which you may list Rotations.");
  return [
    h("div.heading", {}, h("h1", {}, "Rotations"), muted(scope)),
    toolbar(filters, "Search names and reasons", namespaces),
    report(feed, ({ items }) => items.length > 0 ? content(items, filters) : none(), { forbidden }),
  ];
}

/**
 * @param {ListedRotation[]} all
 * @param {Filters} filters
 */
function content(all, filters) {
  const groups = Map.groupBy(all.filter((it) => matches(it, filters.search)), (it) => it.state);
  const counts = tiles(
    "state",
    filters.state,
    GROUPS.map((it) => ({ ...it, size: groups.get(it.id)?.length ?? 0 })),
  );
  const selected = GROUPS.filter(({ id }) => !filters.state || id === filters.state)
    .flatMap(({ id }) => groups.get(id) ?? []);
  if (selected.length === 0) {
    const clear = h(
      "a.button",
      { href: href(["rotations"], { namespace: filters.namespace }) },
      "Clear the filters",
    );
    return [counts, notice("search", "No rotation matches", clear)];
  }

  const { shown, pager } = pageOf(selected, filters.page, "credential", legend());
  return [
    counts,
    h(
      "section.card.listing",
      {},
      h("ul.credentials", {}, shown.map((it) => row(it, filters.history))),
      pager,
    ),
  ];
}

/**
 * @param {ListedRotation} rotation
 * @param {string} opened `NAMESPACE/NAME` of the one whose history is shown.
 */
function row(rotation, opened) {
  const { metadata: { namespace, name }, status } = rotation;
  const key = `${namespace}/${name}`;
  const history = status?.history ?? [];
  const toggle = {
    href: changed({ history: key === opened ? "" : key }),
    "aria-expanded": `${key === opened}`,
  };
  const expiries = status?.credentials?.flatMap((it) => it.expires ?? []) ?? [];
  return h(
    "li.credential",
    { "data-key": key, "data-tone": rotation.badge.tone },
    h(
      "div.identity",
      {},
      secretLink({ namespace, name }, status?.secret),
      h(
        "div.line",
        {},
        badgeOf(rotation.badge),
        muted(`${status?.valid ?? 0} valid`),
        history.length > 0 && h("a.toggle", toggle, "History"),
      ),
    ),
    chart(status ?? {}),
    facts([
      ["Changed", time(status?.last) ?? muted("not seen")],
      ["Next", due(status?.next)],
      ["Expiry", time(expiries.sort()[0])],
    ]),
    obstacle(rotation),
    key === opened && h("div.history", {}, historyTable(history)),
  );
}

/** @param {string | undefined} next */
function due(next) {
  if (!next) return muted("not scheduled");
  return [Date.parse(next) < Date.now() && h("strong", {}, "due "), time(next)];
}

/**
 * Shows what a rotation is waiting for, why and since when, and the command that explains how to continue.
 * @param {ListedRotation} rotation
 */
function obstacle({ note, since, cause, warnings, fix }) {
  return (note || cause || warnings.length > 0) && h(
    "div.obstacle",
    {},
    note && h("p", {}, h("strong", {}, prose(note)), since && muted(" · ", time(since))),
    cause && h("p.cause", {}, prose(cause)),
    warnings.map((warning) => h("p", {}, prose(warning))),
    fix && command(fix),
  );
}

/**
 * @param {ListedRotation} rotation
 * @param {string} search
 */
function matches({ metadata: { namespace, name }, status, badge, note, cause }, search) {
  const text = [`${namespace}/${name}`, status?.secret, status?.reason, badge.label, note, cause].join(" ");
  return search.toLowerCase().split(/\s+/).every((word) => text.toLowerCase().includes(word));
}

function none() {
  return notice(
    "sync",
    "No credential rotates here",
    h(
      "p",
      {},
      "An ExternalSecret appears once it has the annotation coffer.dev/retire. To see what that would do:",
    ),
    command("coffer rotate es/NAME --dry-run"),
  );
}
