// @ts-check
// The encryption keys: the rotation, the two sites, objects per key, and the audit of the store.

/** @import { Assessment, Audit, Child, Condition, Keys, Session, Tone } from "./types.d.ts" */
/** @import { Feed } from "./api.js" */
import { h } from "./dom.js";
import {
  badge,
  badgeOf,
  bar,
  card,
  command,
  count,
  facts,
  mono,
  muted,
  notice,
  number,
  report,
  table,
  time,
} from "./parts.js";

/** @typedef {Feed<Assessment<Keys>>} KeysFeed */

/** @type {Record<string, Tone>} */
const TONES = {
  True: "current",
  Success: "current",
  False: "stale",
  UpdateFailed: "stale",
  RestartFailed: "stale",
};

const STEPS = [
  ["Preparing", "Prepare", "Every server loads the new key"],
  ["AwaitingApproval", "Approve", "The key may write"],
  ["Promoting", "Promote", "It becomes the write key"],
  ["Migrating", "Migrate", "Objects are rewritten"],
  ["Auditing", "Audit", "Objects are counted"],
  ["Pruning", "Prune", "Unused keys are removed"],
];
const HISTORY = 8;

/**
 * @param {{ keys: KeysFeed, peer: KeysFeed | null, audit: Feed<Assessment<Audit>> }} feeds
 * @param {Session} session
 * @returns {Child}
 */
export function keysPage({ keys, peer, audit }, session) {
  const verdict = keys.isLive && keys.data?.badge;
  const flags = session.connectionFlags;
  const absent = [
    h("p", {}, "On a cluster, start ", mono("coffer keys run"), " and the agents, then run:"),
    command(`coffer keys init${flags}`),
    h("p", {}, "On ", mono("coffer up"), ", start the first rotation:"),
    command(`coffer keys rotate --wait${flags}`),
  ];
  if (!peer && [keys, audit].every((feed) => feed.failure?.cause === "absent")) {
    return [
      h("div.heading", {}, h("h1", {}, "Encryption keys")),
      notice(
        "atRest",
        "Coffer does not manage this cluster's encryption",
        h("p", {}, "Syncing and rotating Secrets do not need that."),
        etcdAdvice(flags),
        h("p", {}, "To rotate its keys, start ", mono("coffer keys run"), " and the agents, then run:"),
        command(`coffer keys init${flags}`),
      ),
    ];
  }

  const auditLeads = audit.data !== null && keys.data === null && keys.failure !== null;
  const local = (/** @type {Assessment<Keys>} */ status) =>
    site("local", "This site", status, session.server);
  // The other site matters most while this one is down, so it is not inside this one's report.
  const other = peer && report(peer, (status) => site("peer", "Other site", status, session.peer ?? ""));
  return [
    h("div.heading", {}, h("h1", {}, "Encryption keys"), verdict && badgeOf(verdict)),
    auditLeads && auditCard(audit, session),
    report(keys, (status) => [
      rotation(status, flags),
      h("div.pair", {}, objects(status.report), history(status.report)),
      !peer && h("div.pair", {}, local(status), counterpart(status.report)),
    ], { absent, forbidden: h("p", {}, "You need the permission to get the EtcdEncryptionConfig default.") }),
    peer && h("div.pair", {}, keys.data && h("div", {}, report(keys, local)), h("div", {}, other)),
    !auditLeads && auditCard(audit, session),
  ];
}

/**
 * @param {Assessment<Keys>} status
 * @param {string} flags
 */
function rotation({ report: keys, notes }, flags) {
  const steps = STEPS.filter(([phase]) => keys.deterministic || phase !== "AwaitingApproval");
  const { state, done, total } = keys.migration;
  const target = keys.targetRevision !== null && `to key_${keys.targetRevision}`;
  const next = keys.phase === "Paused" ? "resume" : keys.phase === "AwaitingApproval" && "approve";
  return card(
    "rotation",
    ["Rotation", h("span.phase", {}, keys.phase), muted([target, keys.message].filter(Boolean).join(": "))],
    notes.map((note) => h("p.banner", {}, note)),
    h(
      "ol.steps",
      {},
      steps.map(([phase, name, detail]) =>
        h("li", { "aria-current": phase === keys.phase && "step" }, h("strong", {}, name), muted(detail))
      ),
    ),
    facts([
      [
        "Migration",
        state && [
          h(
            "span.progress",
            {},
            bar([[state === "Failed" ? "stale" : "accent", done]], total),
            `${state}, ${number(done)} of ${count(total, "object")}`,
          ),
        ],
      ],
      ["Last rotation", time(keys.lastRotation) ?? "never"],
      ["Next rotation", time(keys.nextRotation)],
      [
        "Approval",
        keys.deterministic && [keys.deterministic.activationPolicy, " ", time(keys.deterministic.approvalAt)],
      ],
      ["Resources", keys.resources.join(", ")],
    ]),
    next && command(`coffer keys ${next}${flags}`),
  );
}

/** @param {Keys} status */
function objects({ keys }) {
  const total = keys.reduce((sum, key) => sum + (key.objects ?? 0), 0);
  const rows = keys.map((key) => [
    [h("strong", {}, key.name), h("div.muted.mono", { title: "Check value" }, key.keyCheckValue)],
    key.writes ? h("span.phase", {}, "write") : key.loaded ? "read" : "changing",
    key.objects === null ? badge("unknown", "not counted") : h(
      "span.progress",
      {},
      bar([[key.writes ? "accent" : "neutral", key.objects]], total),
      number(key.objects),
    ),
  ]);
  const content = rows.length
    ? table(["Key", "Use", "Objects"], rows)
    : h("p", {}, "No key has been reported.");
  return card("objects", ["Objects per key", muted("at the manager's last count")], content);
}

/** @param {Keys} status */
function history({ history }) {
  const rows = history.slice(-HISTORY).reverse().map((entry) => [
    muted(time(entry.time)),
    [entry.event, " ", muted(entry.detail)],
    entry.keys && mono(entry.keys),
  ]);
  const content = rows.length
    ? table(["When", "Event", "Keys"], rows)
    : h("p", {}, "Nothing has happened yet.");
  return card("history", "Latest steps", content);
}

/** @param {Condition} condition */
function conditionLine({ type, status, reason, message }) {
  return h(
    "div.line",
    {},
    badge(TONES[status] ?? "unknown", status === "True" ? type : `${type}: ${reason}`),
    message,
  );
}

/**
 * @param {string} id
 * @param {string} heading
 * @param {Assessment<Keys>} status
 * @param {string} server
 */
function site(id, heading, { report: keys, badge: verdict }, server) {
  const nodes = keys.nodes.map(({ name, state, message }) =>
    h("div.line", {}, name, badge(TONES[state] ?? "unknown", state), muted(message))
  );
  return card(
    id,
    [`${heading}: ${keys.role ?? "role unknown"}`, badgeOf(verdict)],
    facts([
      ["Server", mono(server)],
      ["Phase", [keys.phase, keys.message && muted(` · ${keys.message}`)]],
      [
        "Write key",
        keys.keys.filter((key) => key.writes).map((
          key,
        ) => [key.name, " ", muted(mono(key.keyCheckValue)), " "]),
      ],
      ["Root check value", keys.deterministic?.rootCheckValue && mono(keys.deterministic.rootCheckValue)],
      ["Standby's T_prep", keys.deterministic?.preparation],
      ["Manager's report", time(keys.observedAt) ?? "never"],
      ["API servers", nodes.length ? nodes : "none has reported"],
      ["Conditions", keys.conditions.length > 0 && h("div.lines", {}, keys.conditions.map(conditionLine))],
    ]),
  );
}

/**
 * The card for the other site, with what this site's key manager knows about it.
 * @param {Keys} keys
 */
function counterpart({ role, conditions }) {
  const paired = conditions.find((condition) => condition.type === "Paired");
  const other = role === "Standby" ? "Active" : "Standby";
  return card(
    "peer",
    [`Other site: ${other}`, !paired && badge("neutral", "not paired")],
    paired ? conditionLine(paired) : h("p", {}, `No ${other} has reported to this site.`),
    h(
      "p.muted",
      {},
      "For that site's own report, add ",
      mono("--peer-context"),
      " or ",
      mono("--peer-kubeconfig"),
      ".",
    ),
  );
}

/**
 * @param {Feed<Assessment<Audit>>} audit
 * @param {Session} session
 */
function auditCard(audit, { connectionFlags: flags, storeFlags }) {
  const listAll = `coffer audit${storeFlags || ` --api-server${flags}`} -o json`;
  const etcd = etcdAdvice(flags);
  const forbidden = [h("p", {}, "On Coffer's API server, you need to get /coffer/v1/audit."), etcd];
  const { data, isLive, readAt } = audit;
  return card(
    "audit",
    ["Audit of the store", isLive && data && [badgeOf(data.badge), muted(time(readAt))]],
    report(audit, (result) => audited(result, listAll), { absent: etcd, forbidden }),
  );
}

/** @param {string} flags */
function etcdAdvice(flags) {
  return [
    h("p", {}, "To audit kube-apiserver's store, start the console with access to its etcd:"),
    command(
      `coffer ui${flags} --etcd-servers URL --etcd-cafile FILE --etcd-certfile FILE --etcd-keyfile FILE`,
    ),
  ];
}

/**
 * @param {Assessment<Audit>} audit
 * @param {string} listAll
 */
function audited({ report: { copies, findings }, notes, fix, states }, listAll) {
  const groups = Map.groupBy(
    copies.map((group, index) => ({ ...group, state: states[index] })),
    (group) => group.provider === "identity" && group.resource !== "secrets",
  );
  const [main, plain] = [groups.get(false) ?? [], groups.get(true) ?? []];
  const list = (/** @type {typeof main} */ groups) =>
    table(
      ["Resource", "Provider", "Key", "State", "#Objects", "#Old revisions"],
      groups.map((group) => [
        group.resource,
        group.provider,
        mono(group.key, group.keyId && ` (${group.keyId})`),
        group.state,
        number(group.live),
        group.oldRevisions === null ? "unknown" : number(group.oldRevisions),
      ]),
    );
  const problems = findings.map((it) => [badge("stale", it.problem), it.resource, mono(it.name), it.reason]);
  return [
    notes.map((note) => h("p", {}, note)),
    fix && [h("p", {}, "When every server encrypts them with the key that you want:"), command(fix)],
    main.length > 0 && list(main),
    problems.length > 0 && [
      table(["Problem", "Resource", "Object", "Reason"], problems),
      h("p", {}, "At most 50 problems are shown. To list all:"),
      command(listAll),
    ],
    plain.length > 0 &&
    h(
      "details",
      {},
      h("summary", {}, `${count(plain.length, "other resource")} without encryption`),
      list(plain),
    ),
  ];
}
