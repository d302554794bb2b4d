// The parts of the server's responses that the pages use. docs/reference/json-output.md and docs/encryption/keys.md describe them.

export type Verdict = "current" | "unknown" | "stale";
export type Standing = Verdict | "possiblyStale" | "inProgress";
/** "stale" is red, for what is broken. "behind" is amber, for what only has an old value. */
export type Tone = Standing | "behind" | "warning" | "neutral";
export type Part = "store" | "sync" | "secret" | "atRest" | "workload" | "pod" | "elsewhere";
export type Child = Node | string | number | false | null | undefined | Child[];

export interface Session {
  server: string;
  context: string | null;
  peer: string | null;
  namespace: string;
  connectionFlags: string;
  storeFlags: string;
  sourceSeconds: number | null;
}

export interface Failure {
  cause: "disconnected" | "forbidden" | "absent" | "failed" | "unauthorized";
  message: string;
  hint: string;
}

export interface Search {
  resource: string;
  namespace: string;
  result: "searched" | "notInstalled" | "forbidden" | "failed";
  message: string;
}

export interface Change extends State {
  message: string;
  fix: string;
}

export interface Warning {
  tone: Tone;
  message: string;
}

export interface Row {
  namespace: string;
  name: string;
  verdict: State;
  changes: Change[];
  findings: { text: string; tone: Tone | null }[];
  problems: { object: string; since: string; badge: State }[];
  owner: string;
  sync: State | null;
  rotation: State | null;
  rotated: string | null;
  pods: number;
  currentPods: number;
  podsByTone: [Tone, number][];
  age: null | { key: string; since: string; basis: "store" | "record" | "atLeast" };
}

export interface Listing {
  verdict: Verdict;
  summary: string;
  notChecked: string[];
  searched: Search[];
  secrets: Row[];
  namespaces: string[];
  /** The columns that a matching row fills. */
  columns: string[];
  changing: Row[];
  counts: Record<Standing, number>;
  groups: (State & { id: Standing })[];
  needsOperator: boolean;
  total: number;
  matching: number;
  first: number;
  page: number;
  pages: number;
}

export interface State {
  tone: Tone;
  label: string;
}

/** A link whose tone and label are the more urgent of its two states. */
export interface Box extends State {
  part: Part;
  object: string;
  parent: string;
  value: State;
  health: State | null;
  isVacant: boolean;
}

export interface Source {
  externalSecret: string;
  store: string;
  provider: string;
  entries: { key: string; remote: string; version: string; current: string; gone: boolean; store: string }[];
  reason: string;
  message: string;
  lastSync: string;
  compared: string;
  refreshInterval: string;
  evidence: string;
}

export interface Consumer {
  pod: string;
  node: string;
  kind: string;
  place: string;
  state: string;
  workload: string;
  keys: string[];
  verdict: Verdict;
  certain: boolean;
  evidence: string;
  message: string;
}

export interface UncheckedHolder {
  object: string;
  namespace: string;
  usage: string;
  confidence: "certain" | "likely" | "possible";
  acknowledged: boolean;
}

export interface Generation {
  number: number;
  fate: "current" | "kept" | "retiring" | "revoked" | "unused";
  delivered: string;
  expires?: string;
  limit?: string;
  failed?: boolean;
}

export interface HistoryEntry {
  generation: number;
  trigger: string;
  delivered: string;
  finished?: string;
  retired?: string;
  restarts?: number;
  outcome: string;
}

export interface Lifetimes {
  credentials?: {
    generation: number;
    state: string;
    delivered: string;
    expires?: string;
    failed?: boolean;
  }[];
  history?: HistoryEntry[];
  next?: string;
}

/** An object of the kind Rotation. A new one has no status. */
export interface ListedRotation {
  state: string;
  badge: State;
  note: string | null;
  since: string | null;
  cause: string;
  warnings: string[];
  fix: string | null;
  metadata: { namespace: string; name: string };
  status?: Lifetimes & {
    reason?: string;
    secret?: string;
    valid?: number;
    last?: string;
  };
}

export interface Rotation {
  next?: string;
  history?: HistoryEntry[];
  stage: string;
  keptUntil?: string;
  holders?: string[];
  verified: number;
  generations: Generation[];
}

export interface Trace {
  namespace: string;
  name: string;
  verdict: Verdict;
  summary: string;
  owner: string;
  ownerConditions: Omit<Condition, "message">[];
  secret: null | {
    secretType: string;
    resourceVersion: string;
    keys: string[];
    immutable: boolean;
    changed: Record<string, string>;
    certificateExpires: string;
  };
  source: Source | null;
  otherSources: Source[];
  atRest: { provider?: string; key?: string; why?: string };
  consumers: Consumer[];
  starts: { pod: string; created: string; started: string }[];
  uncheckedHolders?: UncheckedHolder[];
  credentialExpires: string;
  rotations: Rotation[];
  standing: Standing;
  notChecked: string[];
  references: { object: string; namespace: string; usage: string; missing: string }[];
  copies: { object: string; namespace: string; kind: string; verdict: Verdict; message: string }[];
  searched: Search[];
}

export interface Traced {
  report: Trace;
  headline: State;
  summary: string | null;
  isUnheardOf: boolean;
  isPaused: boolean;
  needsOperator: boolean;
  changes: Change[];
  findings: { tone: Tone; message: string; action: string; fix: string; isEffect: boolean }[];
  links: Box[];
  /** The state of each of the report's consumers, copies and rotations. */
  uses: State[];
  copies: State[];
  stages: Tone[];
}

export interface Assessment<Report> {
  report: Report;
  badge: State;
  notes: string[];
  fix: string;
  states: string[];
}

export interface Condition {
  type: string;
  status: string;
  reason: string;
  message: string;
}

export interface Keys {
  role: string | null;
  strategy: string;
  phase: string;
  message: string;
  targetRevision: number | null;
  resources: string[];
  lastRotation: string | null;
  nextRotation: string | null;
  observedAt: string | null;
  deterministic: null | {
    rootCheckValue: string;
    activationPolicy: string;
    approvalAt: string | null;
    preparation: string | null;
  };
  nodes: { name: string; state: string; message: string }[];
  keys: { name: string; keyCheckValue: string; writes: boolean; loaded: boolean; objects: number | null }[];
  migration: { state: string; done: number; total: number };
  conditions: Condition[];
  history: { time: string; event: string; keys: string; detail: string }[];
}

export interface Audit {
  copies: {
    resource: string;
    provider: string;
    key: string;
    keyId?: string;
    live: number;
    oldRevisions: number | null;
  }[];
  findings: { problem: string; resource: string; name: string; reason: string }[];
}

export type Severity = "ok" | "warning" | "unknown" | "error";

export interface CheckFinding {
  check: string;
  severity: Severity;
  message: string;
  remedy?: string;
  objects?: { namespace: string; name: string; secret?: string; message?: string }[];
}

export interface StoreRow {
  kind: string;
  namespace: string;
  name: string;
  provider: string;
  severity: Severity;
  state: string;
  checked?: string;
  message: string;
  externalSecrets: number;
}

export interface Checked {
  findings: CheckFinding[];
  stores: StoreRow[];
}

export interface KeyLocation {
  namespace: string;
  secret: string;
  key: string;
  line: number | null;
  position: number | null;
}

export interface Credential extends KeyLocation {
  copies: KeyLocation[];
  kind: string;
  source: string;
  state: string;
  cause: string;
  age: { time: string; basis: string } | null;
  expiry: { time: string; basis: string } | null;
  workloads: string[];
  rotation: "scheduled" | "paused" | "elsewhere" | "byHand" | "never";
  nextRotation: string | null;
  next: string;
}

export interface Credentials {
  credentials: Credential[];
  groups: (State & { id: string })[];
  notChecked: string[];
  searched: Search[];
}
