// @ts-check
// Connects the address bar, the feeds and the pages, and handles the user's actions.

/** @import { Child, Failure, Listing, Session, Traced } from "./types.d.ts" */
import { Feed, offerToken, request } from "./api.js";
import { credentialsPage } from "./credentials.js";
import { drawEdges } from "./diagram.js";
import { h, patch, printable } from "./dom.js";
import { listenToKeys } from "./keyboard.js";
import { keysPage } from "./keys.js";
import { overview } from "./overview.js";
import { failed, icon, notice, time } from "./parts.js";
import { rotationsPage } from "./rotations.js";
import { changed, currentRoute, href } from "./route.js";
import { secretPage } from "./secret.js";
import { operatorWarning, storesPage } from "./stores.js";

const SESSION_RETRY_MS = 1000;
const TOAST_MS = 2500;

const [bar, main, toast] = ["bar", "main", "toast"].map((
  id,
) => /** @type {HTMLElement} */ (document.getElementById(id)));

/** @type {Session | null} */
let session = null;
/** @type {Failure | undefined} */
let sessionFailure;
/**
 * The feeds of the visible page. The first one determines the connection's state.
 * @type {Map<string, Feed<never>>}
 */
let feeds = new Map();
/** The namespace of the list that was shown last, which the other lists take over. */
let chosenNamespace = "";
/** @type {Record<string, string>} The overview's filters when it was shown last. */
let overviewFilters = {};
/** The list that was shown last, to which Esc returns. */
let listLink = href([]);
/** The page that was shown last, and whether its row still has to receive the focus. */
let shown = { link: "", returnTo: "" };
/** The lists for which `narrow` has already switched to the kubeconfig's namespace. */
const narrowed = new Set();

/**
 * The title and content of the current page. It starts the feeds that the page needs and stops the others.
 * @param {Session} session
 * @returns {[string, Child]}
 */
function page(session) {
  const earlier = feeds;
  feeds = new Map();
  /** @type {(path: string, subject?: Record<string, string>, selection?: Record<string, string>) => Feed<never>} */
  const follow = (path, subject = {}, selection = {}) => {
    const key = JSON.stringify([path, subject]);
    const feed = earlier.get(key) ?? new Feed(path, render);
    feeds.set(key, feed);
    feed.select({ ...subject, ...selection });
    return feed;
  };
  const warning = (/** @type {string} */ namespace) =>
    operatorWarning(follow("operator", { namespace }), href(["stores"], { namespace }));
  /** @type {() => [string, Child]} */
  const choose = () => {
    const { path, parameters } = currentRoute();
    if (path[0] !== "secrets" && path[0] !== "keys") chosenNamespace = parameters.get("namespace") ?? "";
    if (path.length === 0) {
      const [namespace, search, verdict, sort, page] = ["namespace", "search", "verdict", "sort", "page"]
        .map((name) => parameters.get(name) ?? "");
      const feed = follow("overview", { namespace }, { search, verdict, sort, page });
      overviewFilters = { namespace, search, verdict, sort, page };
      listLink = changed({});
      if (!namespace) narrow("Secrets", feed, session);
      return ["Secrets", [
        /** @type {Feed<Listing>} */ (feed).data?.needsOperator && warning(namespace),
        overview(feed, { namespace, search, verdict, sort, page }, session),
      ]];
    }
    if (path.length === 1 && path[0] === "credentials") {
      const [namespace, search, state, page] = ["namespace", "search", "state", "page"]
        .map((name) => parameters.get(name) ?? "");
      const feed = follow("credentials", { namespace });
      listLink = changed({});
      if (!namespace) narrow("credentials", feed, session);
      return ["Credentials", credentialsPage(feed, { namespace, search, state, page }, session)];
    }
    if (path.length === 1 && path[0] === "rotations") {
      const [namespace, search, state, page, history] = ["namespace", "search", "state", "page", "history"]
        .map((name) => parameters.get(name) ?? "");
      const feed = follow("rotations", { namespace });
      listLink = changed({});
      if (!namespace) narrow("Rotations", feed, session);
      return ["Rotations", [
        warning(namespace),
        rotationsPage(feed, { namespace, search, state, page, history }, session),
      ]];
    }
    if (path.length === 1 && path[0] === "stores") {
      const [namespace, search] = ["namespace", "search"].map((name) => parameters.get(name) ?? "");
      const feed = follow("installation", { namespace });
      listLink = changed({});
      if (!namespace) narrow("ExternalSecrets", feed, session);
      return ["Stores", storesPage(feed, { namespace, search }, session.namespace)];
    }
    if (path.length === 3 && path[0] === "secrets") {
      const secret = { namespace: path[1], name: path[2] };
      const view = {
        ...secret,
        expanded: parameters.get("workloads") === "all",
        evidence: parameters.get("evidence") ?? "",
      };
      const feed = follow("secret", secret);
      return [`${secret.namespace}/${secret.name}`, [
        /** @type {Feed<Traced>} */ (feed).data?.needsOperator && warning(secret.namespace),
        secretPage(feed, view, session),
      ]];
    }
    if (path.length === 1 && path[0] === "keys") {
      const keys = follow("keys");
      return [
        "Keys",
        keysPage({ keys, peer: session.peer ? follow("peer") : null, audit: follow("audit") }, session),
      ];
    }
    return [
      "Not found",
      notice("search", "There is no such page", h("a.button", { href: href([]) }, "Show all Secrets")),
    ];
  };
  const result = choose();
  for (const [key, feed] of earlier) if (!feeds.has(key)) feed.stop();
  return result;
}

/**
 * Switches to the kubeconfig's namespace the first time that the list of all namespaces is forbidden.
 * @param {string} kind
 * @param {Feed<never>} feed The list of all namespaces.
 * @param {Session} session
 */
function narrow(kind, feed, { namespace }) {
  if (feed.failure?.cause !== "forbidden" || narrowed.has(kind)) return;
  narrowed.add(kind);
  say(`You may not list the ${kind} of all namespaces.`);
  queueMicrotask(() => replace(changed({ namespace })));
}

/** @returns {[string, string]} The tone and the label of the connection's state. */
function connection() {
  const [feed] = feeds.values();
  const failure = session ? feed?.failure : sessionFailure;
  if (failure?.cause === "disconnected" || failure?.cause === "unauthorized") {
    return ["stale", "Disconnected"];
  }
  if (feed?.isLive) return ["current", "Live"];
  return ["neutral", failure || (session && !feed) ? "Connected" : "Waiting"];
}

function header() {
  const [section = "secrets"] = currentRoute().path;
  const tab = (/** @type {string} */ name, /** @type {string} */ link) =>
    h("a", { href: link, "aria-current": name.toLowerCase() === section && "page" }, name);
  const [tone, state] = connection();
  const [feed] = feeds.values();
  const scope = { namespace: chosenNamespace };
  const page = overviewFilters.namespace === chosenNamespace ? overviewFilters.page : "";
  return [
    h("a.brand", { href: href([]) }, h("img", { src: "/assets/icon.svg", alt: "" }), "Coffer"),
    h(
      "nav",
      { "aria-label": "Pages" },
      tab("Secrets", href([], { ...overviewFilters, ...scope, page })),
      tab("Credentials", href(["credentials"], scope)),
      tab("Rotations", href(["rotations"], scope)),
      tab("Stores", href(["stores"], scope)),
      tab("Keys", href(["keys"])),
    ),
    h("span.server.mono", {}, session?.context && [h("strong", {}, session.context), " · "], session?.server),
    feed?.data && h("span.age.muted", {}, "read ", time(feed.readAt)),
    h("span.connection", { role: "status", "data-tone": tone, title: state }, state),
    h(
      "button",
      { id: "theme", title: "Switch between light and dark", "aria-label": "Switch the theme" },
      icon("theme"),
    ),
  ];
}

function render() {
  const [title, content] = session ? page(session) : ["Connecting", sessionFailure && failed(sessionFailure)];
  const link = href(currentRoute().path);
  document.title = printable(`${title} · Coffer`);
  patch(main, h("div.page", { "data-key": link }, content));
  patch(bar, header());
  drawEdges();
  if (link !== shown.link) {
    shown = { link, returnTo: shown.link };
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
  const rows = [...main.querySelectorAll(".listing a.name")];
  if (rows.length > 0) {
    const row = rows.find((row) => row.getAttribute("href") === shown.returnTo);
    if (row instanceof HTMLElement && document.activeElement === main) row.focus();
    shown.returnTo = "";
  }
}

/** @param {string} link */
function replace(link) {
  history.replaceState(null, "", link);
  render();
}

/** @param {string} link */
function open(link) {
  history.pushState(null, "", link);
  render();
}

/**
 * Opens a tab of evidence and scrolls to it. The tabs are at the bottom of the screen, so their content would
 * otherwise open out of sight.
 * @param {string} link
 */
function openTab(link) {
  replace(link);
  main.querySelector(".tabs + .card")?.scrollIntoView({ block: "nearest" });
}

/** Renders the page in the address bar, after removing any token from that address. */
function onAddress() {
  const token = currentRoute().parameters.get("token");
  if (token) offerToken(token);
  if (token === null) render();
  else replace(changed({ token: "" }));
}

/** @param {string} message */
function say(message) {
  const line = h("span", {}, message);
  toast.replaceChildren(line);
  setTimeout(() => line.remove(), TOAST_MS);
}

/** @param {Element} code */
async function copy(code) {
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
    say("Copied");
  } catch {
    getSelection()?.selectAllChildren(code);
    say("The browser denied the clipboard. The command is selected.");
  }
}

main.addEventListener("click", (event) => {
  const { target } = event;
  if (!(target instanceof Element)) return;
  const code = target.closest(".copy")?.previousElementSibling;
  if (code) copy(code);

  const evidence = target.closest("[data-evidence]")?.getAttribute("data-evidence");
  if (evidence) {
    openTab(changed({ evidence }));
    document.getElementById(evidence)?.focus({ preventScroll: true });
  }
  const tab = target.closest(".tabs a")?.getAttribute("href");
  if (tab && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    openTab(tab);
  }
  if (target.closest(".pager a[href]")) scrollTo(0, 0);
});

main.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement)) return;
  if (target.id === "search") replace(changed({ search: target.value, page: "" }));
  if (target.id === "namespace" && !target.value) replace(changed({ namespace: "", page: "" }));
});

main.addEventListener("change", ({ target }) => {
  if (target instanceof HTMLInputElement && target.id === "namespace") {
    // Removing a focused field also fires this event, in the middle of a render.
    queueMicrotask(() =>
      target.isConnected && replace(changed({ namespace: target.value.trim(), page: "" }))
    );
  }
});

main.addEventListener("submit", (event) => {
  event.preventDefault();
  const form = /** @type {HTMLFormElement} */ (event.target);
  const [name, namespace = form.dataset.namespace ?? ""] = `${new FormData(form).get("secret")}`.trim().split(
    "/",
  ).reverse();
  open(href(["secrets", namespace, name]));
});

addEventListener("hashchange", onAddress);
addEventListener("resize", drawEdges);
document.addEventListener("visibilitychange", render);
listenToKeys({ toOverview: () => open(listLink) });

onAddress();
while (!session) {
  const { body, failure } = await request("session", {});
  [session, sessionFailure] = [body ?? null, failure];
  render();
  if (failure) await new Promise((resolve) => setTimeout(resolve, SESSION_RETRY_MS));
}
