// @ts-check
// Every rotating credential with its timeline. Those that need a person come first.

/** @import { Child, ListedRotation, Session, State, Tone } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import { chart, historyTable, legend } from "./generations.js";
import { pager, secretLink, tiles, toolbar } from "./overview.js";
import { badge, command, count, facts, muted, notice, prose, report, some, time } from "./parts.js";
import { changed, href } from "./route.js";

/** @typedef {Record<"namespace" | "search" | "state" | "page" | "history", string>} Filters */

const PAGE = 25;

/** The reasons whose cause is in the Ready condition of the ExternalSecret. */
const EXPLAINED_BY_READY = ["RefreshFailed", "LoginRejected", "CredentialExpired"];

/** @type {{ id: string, tone: Tone, label: string }[]} From most to least urgent. */
const GROUPS = [
  { id: "stalled", tone: "stale", label: "need a person" },
  { id: "reconciling", tone: "inProgress", label: "in progress" },
  { id: "waiting", tone: "warning", label: "paused or waiting" },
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
    report(feed, ({ items }) => items.length > 0 ? content(items, filters, session) : none(), { forbidden }),
  ];
}

/**
 * @param {ListedRotation[]} all
 * @param {Filters} filters
 * @param {Session} session
 */
function content(all, filters, session) {
  const groups = Map.groupBy(all.filter((it) => matches(it, filters.search)), groupOf);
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

  const pages = Math.ceil(selected.length / PAGE);
  const page = Math.min(pages, Math.max(1, parseInt(filters.page) || 1));
  const skipped = (page - 1) * PAGE;
  const shown = selected.slice(skipped, skipped + PAGE);
  return [
    counts,
    h(
      "section.card.listing",
      {},
      h("ul.credentials", {}, shown.map((it) => row(it, filters.history, session))),
      pager(
        { first: skipped + 1, size: shown.length, page, pages },
        count(selected.length, "credential"),
        legend(),
      ),
    ),
  ];
}

/**
 * @param {ListedRotation} rotation
 * @param {string} opened `NAMESPACE/NAME` of the one whose history is shown.
 * @param {Session} session
 */
function row(rotation, opened, session) {
  const { metadata: { namespace, name }, status } = rotation;
  const key = `${namespace}/${name}`;
  const { tone, label } = stateOf(rotation);
  const history = status?.history ?? [];
  const toggle = {
    href: changed({ history: key === opened ? "" : key }),
    "aria-expanded": `${key === opened}`,
  };
  const expiries = status?.credentials?.flatMap((it) => it.expires ?? []) ?? [];
  return h(
    "li.credential",
    { "data-key": key, "data-tone": tone },
    h(
      "div.identity",
      {},
      secretLink({ namespace, name }, status?.secret),
      h(
        "div.line",
        {},
        badge(tone, label),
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
    obstacle(rotation, session),
    key === opened && h("div.history", {}, historyTable(history)),
  );
}

/** @param {string | undefined} next */
function due(next) {
  if (!next) return muted("not scheduled");
  return [Date.parse(next) < Date.now() && h("strong", {}, "due "), time(next)];
}

/**
 * Shows what a rotation is waiting for, since when, and the command that explains how to continue.
 * @param {ListedRotation} rotation
 * @param {Session} session
 */
function obstacle(rotation, session) {
  const { status } = rotation;
  const stalled = holds(rotation, "Stalled");
  const cause = stalled ?? status?.conditions?.find((it) => it.type === "Ready" && it.status !== "True");
  const leftovers = status?.leftovers?.map((it) => it.overdue ? `${it.name} (overdue)` : it.name) ?? [];
  const since = time(cause?.lastTransitionTime);
  return (cause || leftovers.length > 0) && h(
    "div.obstacle",
    {},
    cause && h(
      "p",
      {},
      // The message ends with a command, which has its own box here.
      h(
        "strong",
        {},
        prose(cause.message?.replace(/[;,] (or )?see: (coffer|kubectl) .*/, "") || cause.reason),
      ),
      since && muted(" · ", since),
    ),
    leftovers.length > 0 &&
      h("p", {}, badge("warning", count(leftovers.length, "leftover")), " ", some(leftovers)),
    cause && !holds(rotation, "Reconciling") && command(nextCommand(rotation, session)),
  );
}

/**
 * The command that the condition's message names, for the console's cluster. A message is never copied into a
 * command, but the names can be: the API server has validated them, so they need no quotes.
 * @param {ListedRotation} rotation
 * @param {Session} session
 */
function nextCommand({ metadata: { namespace, name }, status }, { connectionFlags }) {
  return EXPLAINED_BY_READY.includes(status?.reason ?? "")
    ? `kubectl describe${connectionFlags} -n ${namespace} externalsecret/${name}`
    : `coffer rotate${connectionFlags} -n ${namespace} es/${name} --status`;
}

/**
 * @param {ListedRotation} rotation
 * @param {string} type
 */
function holds({ status }, type) {
  return status?.conditions?.find((it) => it.type === type && it.status === "True");
}

/** @param {ListedRotation} rotation */
function groupOf(rotation) {
  if (rotation.overdue) return "stalled";
  return ["Stalled", "Reconciling", "Ready"].find((type) => holds(rotation, type))?.toLowerCase() ??
    "waiting";
}

/**
 * @param {ListedRotation} rotation
 * @returns {State}
 */
function stateOf(rotation) {
  const { reason, stage = "Done" } = rotation.status ?? {};
  switch (groupOf(rotation)) {
    case "stalled":
      if (rotation.overdue) return { tone: "stale", label: "overdue" };
      if (reason === "Paused") return { tone: "warning", label: "paused" };
      if (reason === "WorkloadFailed") return { tone: "stale", label: "halted" };
      return { tone: "stale", label: stage === "Done" ? "failing" : "stuck" };
    case "reconciling":
      return { tone: "inProgress", label: stage === "Done" ? "in progress" : stage.toLowerCase() };
    case "ready":
      return { tone: "current", label: "healthy" };
    default:
      return { tone: "warning", label: reason === "Paused" ? "paused" : "waiting" };
  }
}

/**
 * @param {ListedRotation} rotation
 * @param {string} search
 */
function matches(rotation, search) {
  const { namespace, name } = rotation.metadata;
  const { secret, reason, conditions = [] } = rotation.status ?? {};
  const text = [
    `${namespace}/${name}`,
    secret,
    reason,
    ...conditions.map((it) => it.message),
    stateOf(rotation).label,
  ].join(" ");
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
