// @ts-check
// Every credential with its age, expiry and rotation. The server has ordered them, the most urgent first.

/** @import { Child, Credential, Credentials, KeyLocation, Session } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import { pageOf, secretLink, tiles, toolbar } from "./overview.js";
import { age, badgeOf, command, coverage, muted, notice, prose, report, some, table, time } from "./parts.js";
import { href } from "./route.js";

/** @typedef {Record<"namespace" | "search" | "state" | "page", string>} Filters */

const HEADINGS = ["State", "Credential", "Source", "Age", "Expires", "Rotation", "Used by"];
const ROTATIONS = {
  scheduled: "before its expiry",
  paused: "paused",
  elsewhere: "elsewhere",
  byHand: "by hand",
  never: "never",
};

/**
 * @param {Feed<Credentials>} feed
 * @param {Filters} filters
 * @param {Session} session
 * @returns {Child}
 */
export function credentialsPage(feed, filters, session) {
  const scope = filters.namespace ? `Namespace ${filters.namespace}` : "All namespaces";
  const namespaces = [session.namespace, ...feed.data?.credentials.map((it) => it.namespace) ?? []];
  const forbidden = h("p", {}, "Enter a namespace above in which you may list Secrets.");
  return [
    h("div.heading", {}, h("h1", {}, "Credentials"), muted(scope)),
    toolbar(filters, "Search names, kinds and workloads", namespaces),
    report(feed, (data) => [content(data, filters), coverage(data)], { forbidden }),
  ];
}

/**
 * @param {Credentials} data
 * @param {Filters} filters
 */
function content({ credentials, groups }, filters) {
  if (credentials.length === 0) return notice("secret", "No credential was found");
  const found = credentials.filter((it) => matches(it, filters.search));
  const sizes = groups.map((group) => ({
    ...group,
    size: found.filter((it) => it.state === group.id).length,
  }));
  const counts = tiles("state", filters.state, sizes);
  const selected = found.filter((it) => !filters.state || it.state === filters.state);
  if (selected.length === 0) {
    const all = href(["credentials"], { namespace: filters.namespace });
    return [
      counts,
      notice("search", "No credential matches", h("a.button", { href: all }, "Clear the filters")),
    ];
  }

  const { shown, pager } = pageOf(selected, filters.page, "credential");
  const rows = shown.map((it) => [groups.filter(({ id }) => id === it.state).map(badgeOf), ...cells(it)]);
  return [counts, h("section.card.listing", {}, table(HEADINGS, rows), pager)];
}

/**
 * @param {Credential} credential
 * @returns {Child[]}
 */
function cells(credential) {
  const { namespace, secret, kind, copies, source, age: since, expiry, rotation, cause, next } = credential;
  return [
    [
      secretLink({ namespace, name: secret }),
      h("div", {}, key(credential), muted(` · ${kind}`)),
      copies.length > 0 && h("div", {}, muted("also in ", prose(some(copies.map(path))))),
      cause && h("div", {}, prose(cause)),
      next && command(next),
    ],
    source && prose(source),
    since
      ? since.basis === "atLeast"
        ? [muted("at least "), age(since.time)]
        : [age(since.time), muted(` (${since.basis})`)]
      : muted("unknown"),
    expiry && [time(expiry.time), expiry.basis === "replaceBy" && muted(" (replace-by)")],
    time(credential.nextRotation) ?? ROTATIONS[rotation],
    credential.workloads.length > 0 && prose(some(credential.workloads)),
  ];
}

/** @param {KeyLocation} location */
function key({ key, line, position }) {
  return key + (line ? `:${line}` : "") + (position ? `#${position}` : "");
}

/** @param {KeyLocation} location */
function path(location) {
  return `${location.namespace}/${location.secret}/${key(location)}`;
}

/**
 * @param {Credential} credential
 * @param {string} search
 */
function matches(credential, search) {
  const { copies, kind, source, workloads } = credential;
  const text = [path(credential), ...copies.map(path), kind, source, ...workloads].join(" ").toLowerCase();
  return search.toLowerCase().split(/\s+/).every((word) => text.includes(word));
}
