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

export interface UnderWay {
  standing: Standing;
  kind:
    | "rotationInProgress"
    | "rotationPaused"
    | "rotationStuck"
    | "rotationStalled"
    | "restartInProgress"
    | "restartBlocked"
    | "restartHalted";
  title: string;
  message: string;
  obstacle: string;
  failedWorkloads: string[];
  fix: string;
}

export interface Problem {
  kind: string;
  standing: Standing;
  object: string;
  since: string;
}

export interface Row {
  namespace: string;
  name: string;
  verdict: Verdict;
  certain: boolean;
  exists: boolean;
  pods: number;
  stalePods: number;
  unknownPods: number;
  failingPods: number;
  unreadyPods: number;
  possiblyStalePods: number;
  restartingPods: number;
  updatingPods: number;
  standing: Standing | null;
  underWay: UnderWay[];
  rotation: null | { stage: string; stuck: boolean; generation: number; delivered: string };
  problems: Problem[];
  age: null | { key: string; since: string; basis: "store" | "record" | "atLeast" };
  owner: string;
  sync: string;
  findings: string[];
  findingSubjects: ("stuckChange" | "expiringCertificate" | "other" | { object: string })[];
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
  total: number;
  matching: number;
  first: number;
  page: number;
  pages: number;
}

export interface Link {
  part: Part;
  object: string;
  parent: string;
  verdict: Verdict;
  label: string;
}

export interface State {
  tone: Tone;
  label: string;
}

/** A link whose tone and label are the more urgent of its two states. */
export interface Box extends Link, State {
  value: State;
  health?: State;
}

export interface Finding {
  severity: "problem" | "undetermined" | "warning";
  part: Part;
  message: string;
  action: string;
  fix: string;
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
  overdue?: boolean;
  metadata: { namespace: string; name: string };
  status?: Lifetimes & {
    conditions?: (Condition & { lastTransitionTime?: string })[];
    reason?: string;
    secret?: string;
    stage?: string;
    valid?: number;
    last?: string;
    leftovers?: { name: string; overdue: boolean }[];
  };
}

export interface Rotation {
  next?: string;
  history?: HistoryEntry[];
  halt?: string;
  stage: string;
  obstacle?: string;
  stuck?: boolean;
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
  underWay: UnderWay[];
  workloads: { name: string; restarting: boolean }[];
  findings: Finding[];
  findingStandings: Standing[];
  findingDetails: { kind: "stuckChange" | "oldValue" | "other" }[];
  result: string;
  notChecked: string[];
  references: { object: string; namespace: string; usage: string; missing: string }[];
  copies: { object: string; namespace: string; kind: string; verdict: Verdict; message: string }[];
  searched: Search[];
}

export interface Traced {
  report: Trace;
  links: Link[];
}

export interface Assessed extends Traced {
  links: Box[];
}

export interface Assessment<Report> {
  report: Report;
  verdict: Verdict;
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
  objects?: { namespace: string; name: string; message?: string }[];
}

export interface StoreRow {
  kind: string;
  namespace: string;
  name: string;
  provider: string;
  severity: Severity;
  message: string;
  externalSecrets: number;
}

export interface Checked {
  findings: CheckFinding[];
  stores: StoreRow[];
}
