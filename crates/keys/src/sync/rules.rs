//! Which keys are replicated, and in what order.
//!
//! A wildcard in `sync-equal.txt` overrides only the exclusions that its line names: `/registry/secrets/*/tls` leaves
//! `kube-system` alone.

mod controllers;
mod fence;
mod inherit;
mod kinds;
mod marker;
mod preset;
mod scope;

use bytes::Bytes;
use coffer_store::kv::prefix_end;
use coffer_store::stored_resource::stored_resource;
use inherit::{INHERITED, InheritedSettings};
use kinds::{KINDS, Kind, Treatment};
pub use marker::MarkerSettings;
pub use preset::Preset;
pub(super) use scope::Scope;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::pair::KMS_PROBE;

/// The namespaces that are not replicated by default under [`Preset::Legacy`].
pub const LOCAL_NAMESPACES: &str = "cert-manager,cpaas-solution,cpaas-system,cpaas-system-global-credentials,\
    default,global-credentials,kube-ovn,kubevirt,nativestor-system,nsx-system,operators";
const SYSTEM_NAMESPACES: [&str; 3] = ["kube-node-lease", "kube-public", "kube-system"];

pub(super) const BUNDLES: &str = "cluster.alauda.io/etcdkeyseedbundles/";
pub(super) const CONFIG: &str = "cluster.alauda.io/etcdencryptionconfigs/default";
pub(super) const MARKER: &str = "configmaps/kube-public/etcd-sync";
/// The path of the namespace whose UID identifies a cluster.
pub(super) const IDENTITY: &str = "namespaces/kube-system";
pub(super) const CRDS: &str = "apiextensions.k8s.io/customresourcedefinitions/";

/// The etcd prefixes that hold a site's own role, encryption keys and admission policy against Jobs. No rule replicates
/// them.
const PROTECTED: &[&str] = &[
    "cluster.alauda.io/etcdencryptionconfigs/",
    "cluster.alauda.io/etcdkeyseedbundlestates/",
    "configmaps/kube-public/etcd-encryption-",
    "leases/kube-system/etcd-",
    "secrets/kube-system/etcd-derivation-root",
    "secrets/kube-system/etcd-encryption-",
    "validatingadmissionpolicies/coffer-standby",
    "validatingadmissionpolicybindings/coffer-standby",
];

/// Each site's controller manager publishes its own CA under this name in every namespace.
const ROOT_CA: &str = "kube-root-ca.crt";
/// Each API server maintains this Service, with an address of its own site.
const API_SERVICE: &str = "services/specs/default/kubernetes";
const BUILT_IN: &str = "built-in";
/// The limit on the number of rules, because every change is matched against every rule.
const MAX_RULES: usize = 10_000;
/// The limit on the total length of the patterns, because the rules are recorded in one etcd value.
const MAX_RULE_BYTES: usize = 1 << 20;

/// The kinds of replication rules, from the highest precedence to the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RuleKind {
    /// Never copy this key.
    IgnoreEqual,
    /// Copy this key.
    SyncEqual,
    /// Never copy keys with this prefix.
    IgnorePrefix,
    /// Copy keys with this prefix. If they would be copied anyway, the rule starts an allow list: keys without a sync
    /// rule are then left out.
    SyncPrefix,
}

impl RuleKind {
    const ALL: [Self; 4] = [Self::IgnoreEqual, Self::SyncEqual, Self::IgnorePrefix, Self::SyncPrefix];

    /// The ConfigMap data key that lists such rules.
    pub fn file(self) -> &'static str {
        match self {
            Self::IgnoreEqual => "ignore-equal.txt",
            Self::SyncEqual => "sync-equal.txt",
            Self::IgnorePrefix => "ignore-prefix-file.txt",
            Self::SyncPrefix => "sync-prefix-file.txt",
        }
    }

    fn copies(self) -> bool {
        matches!(self, Self::SyncEqual | Self::SyncPrefix)
    }
}

/// A rule that includes etcd keys in replication or excludes them. It is one line of a rule file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rule {
    /// Whether the rule syncs or ignores, and whether it matches one key or a prefix.
    pub kind: RuleKind,
    /// The key or prefix, in which `*` stands for any characters.
    pub pattern: String,
    /// Where the rule is written, as `SOURCE/FILE:LINE`, or a label for a rule that comes from no file.
    pub origin: String,
    /// Whether the rule comes from a ConfigMap, and not from a flag of the replicator.
    #[serde(skip)]
    mapped: bool,
}

impl Rule {
    fn new(kind: RuleKind, pattern: String, origin: &str) -> Self {
        Self { kind, pattern, origin: origin.to_owned(), mapped: false }
    }

    pub(super) fn matches(&self, key: &[u8]) -> bool {
        let is_prefix = matches!(self.kind, RuleKind::IgnorePrefix | RuleKind::SyncPrefix);
        let Some(mut rest) = key.strip_prefix(self.literal().as_bytes()) else { return false };

        let mut parts = self.pattern.split('*').skip(1).map(str::as_bytes).peekable();
        while let Some(part) = parts.next() {
            if !is_prefix && parts.peek().is_none() {
                return rest.ends_with(part);
            }
            let Some(after) = (0..=rest.len()).find_map(|at| rest[at..].strip_prefix(part)) else {
                return false;
            };
            rest = after;
        }
        is_prefix || rest.is_empty()
    }

    /// Returns the pattern up to its first wildcard.
    pub(super) fn literal(&self) -> &str {
        self.pattern.split_once('*').map_or(&self.pattern, |(start, _)| start)
    }

    fn decision(&self) -> Decision<'_> {
        let replicated = self.kind.copies();
        let reason = if replicated { "sync rule" } else { "ignore rule" };
        Decision { replicated, reason, pattern: &self.pattern, origin: &self.origin }
    }
}

/// Whether a key is replicated, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Decision<'a> {
    /// Whether the key is replicated.
    pub replicated: bool,
    /// The type of the deciding rule.
    pub reason: &'static str,
    /// The key, prefix or namespace that matched; may be empty.
    pub pattern: &'a str,
    /// Where the rule is written.
    pub origin: &'a str,
}

/// The rules that decide which etcd keys are replicated: the built-in ones, and those of rule files and ConfigMaps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    root: String,
    preset: Preset,
    defaults: Defaults,
    /// The namespaces that are not replicated, including those that the source excluded when it was a Standby.
    local_namespaces: Vec<String>,
    /// The namespaces that this site's own settings exclude from replication.
    own_namespaces: Vec<String>,
    /// What `local_namespaces` and `rules` include from other sites.
    inherited_settings: InheritedSettings,
    /// The etcd keys, without the API servers' prefix, that no rule can replicate.
    protected: Vec<String>,
    rules: Vec<Rule>,
}

/// Which kinds are copied without a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Defaults {
    /// All kinds that are not site-specific, as in Coffer's first release.
    FirstRelease,
    /// The kinds that are harmless on any Standby.
    Unfenced,
    /// The harmless kinds, and also Jobs and CronJobs, because an admission policy keeps the Standby from running them.
    Fenced,
}

impl Defaults {
    /// Returns the reason why `kind` is not copied without a rule, or `None` if it is.
    fn excludes(self, kind: &Kind) -> Option<&'static str> {
        match (kind.treatment, self) {
            (Treatment::Site, _) => Some("site-specific"),
            (Treatment::Copied, _) | (_, Self::FirstRelease) | (Treatment::Fenced, Self::Fenced) => None,
            (Treatment::Withdrawn, _) => Some("site-specific"),
            (Treatment::Storage, _) => Some("storage that no sync prefix names"),
            (Treatment::Fenced, Self::Unfenced) => Some("the Standby has no fence"),
        }
    }
}

/// The keys from `start` up to, but excluding, `end`.
pub(super) type Span = std::ops::Range<Bytes>;

impl Rules {
    /// Returns the default replication rules of [`Preset::Legacy`] for the etcd prefix `root`, which ends with a slash.
    pub fn builtin(root: &str) -> Self {
        Self::new(root, LOCAL_NAMESPACES.split(','))
    }

    /// Returns the rules of [`Preset::Legacy`] with another list of namespaces that are not replicated. Kubernetes'
    /// system namespaces are always added to it.
    pub fn new<'a>(root: &str, local_namespaces: impl Iterator<Item = &'a str>) -> Self {
        let names = local_namespaces.map(str::trim).filter(|name| !name.is_empty()).chain(SYSTEM_NAMESPACES);
        let names: Vec<String> = names.map(str::to_owned).collect();
        Self {
            root: root.to_owned(),
            preset: Preset::Legacy,
            defaults: Defaults::Unfenced,
            local_namespaces: names.clone(),
            own_namespaces: names,
            inherited_settings: InheritedSettings::new(),
            protected: vec![MARKER.to_owned(), IDENTITY.to_owned()],
            rules: Vec::new(),
        }
    }

    /// Keeps the Secret with this name in `kube-system` from being replicated, whatever the rules say.
    pub(super) fn protect_root_secret(&mut self, name: &str) {
        self.protected.push(format!("secrets/kube-system/{name}"));
    }

    /// Adds the replication rules in `text`. The name `file` selects their kind, and `provider` names their origin in
    /// messages.
    ///
    /// # Errors
    /// The file's name is unknown, or a line is not a key below the root.
    pub fn with(mut self, provider: &str, file: &str, text: &str) -> Result<Self, Error> {
        let kind = RuleKind::ALL.into_iter().find(|kind| kind.file() == file).ok_or_else(|| {
            let known = RuleKind::ALL.map(RuleKind::file).join(", ");
            Error::Rules(format!("{provider}: {file:?} is not one of {known}"))
        })?;

        let mut bytes: usize = self.rules.iter().map(|rule| rule.pattern.len()).sum();
        let lines =
            text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.split('\r')).map(str::trim);
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        {
            let origin = format!("{provider}/{file}:{number}");
            let invalid = |c: char| {
                c.is_whitespace() || c.is_control() || matches!(c, ',' | char::REPLACEMENT_CHARACTER)
            };
            let Some(path) = line.strip_prefix(&self.root).filter(|path| !path.contains(invalid)) else {
                let root = &self.root;
                return Err(Error::Rules(format!(
                    "{origin}: a rule starts with {root}, is in UTF-8, and contains no space or comma"
                )));
            };

            let stored = stored_spelling(path).map(|path| format!("{}{path}", self.root));
            bytes += line.len() + stored.as_ref().map_or(0, String::len);
            if bytes > MAX_RULE_BYTES {
                return Err(Error::Rules(format!("{origin}: the rules are longer than 1 MiB")));
            }
            let patterns = [line.to_owned()].into_iter().chain(stored);
            self.rules.extend(patterns.map(|pattern| Rule::new(kind, pattern, &origin)));
            if self.rules.len() > MAX_RULES {
                return Err(Error::Rules(format!("{origin}: there are more than {MAX_RULES} rules")));
            }
        }
        Ok(self)
    }

    /// Adds a rule file like [`Self::with`], and records that its rules come from a ConfigMap.
    pub(super) fn with_mapped(self, provider: &str, file: &str, text: &str) -> Result<Self, Error> {
        let given = self.rules.len();
        let mut all = self.with(provider, file, text)?;
        all.rules[given..].iter_mut().for_each(|rule| rule.mapped = true);
        Ok(all)
    }

    /// Returns the rules that are not built in. A rule for a custom resource appears twice: as it was written, and with
    /// the path at which etcd stores that resource.
    pub fn provided(&self) -> &[Rule] {
        &self.rules
    }

    /// The namespaces that are not replicated.
    pub fn local_namespaces(&self) -> &[String] {
        &self.local_namespaces
    }

    /// Describes each pattern that is both synced and ignored.
    pub fn conflicts(&self) -> Vec<String> {
        let conflict = |sync: &Rule| {
            let ignore =
                self.rules.iter().find(|rule| !rule.kind.copies() && rule.pattern == sync.pattern)?;
            Some(format!("{} is synced by {} and ignored by {}", sync.pattern, sync.origin, ignore.origin))
        };
        self.rules.iter().filter(|rule| rule.kind.copies()).filter_map(conflict).collect()
    }

    /// Whether the key is replicated.
    pub fn copies(&self, key: &[u8]) -> bool {
        self.explain(key).replicated
    }

    /// Decides whether an etcd key is replicated, and returns the rule or the default that decides it.
    ///
    /// A sync prefix is a rule that replicates the keys below it. If they would be replicated anyway, it starts an
    /// allow list: keys without a sync rule are then left out.
    pub fn explain(&self, key: &[u8]) -> Decision<'_> {
        let built_in =
            |replicated, reason, pattern| Decision { replicated, reason, pattern, origin: BUILT_IN };
        let Some(path) = key.strip_prefix(self.root.as_bytes()) else {
            return built_in(false, "outside the prefix", self.root.as_str());
        };

        // No rule can replicate a site's own identity, role or encryption keys.
        let protected_prefix = PROTECTED.iter().copied().find(|prefix| path.starts_with(prefix.as_bytes()));
        let mut protected_keys = self.protected.iter().map(String::as_str).chain([API_SERVICE]);
        if let Some(pattern) = protected_keys.find(|whole| whole.as_bytes() == path).or(protected_prefix) {
            return built_in(false, "protected", pattern);
        }
        // The Secret that tests the Standby's KMS is always replicated, although it is in `kube-system`.
        if path.strip_prefix(b"secrets/kube-system/") == Some(KMS_PROBE.as_bytes()) {
            return built_in(true, "KMS probe", KMS_PROBE);
        }

        // Pick the matching rule of the highest precedence, and among those the most specific. A sync rule that reaches
        // an excluded key only through a wildcard `overreaches`, and does not count. Every rule but a sync prefix
        // overrides the local (unreplicated) namespaces and the defaults for kinds.
        let matching = self.rules.iter().filter(|rule| rule.matches(key) && !self.overreaches(rule, key));
        let rule = matching.min_by_key(|rule| (rule.kind, std::cmp::Reverse(rule.literal().len())));
        if let Some(rule) = rule.filter(|rule| rule.kind != RuleKind::SyncPrefix) {
            return rule.decision();
        }
        if let Some(namespace) = self.local_namespace(key) {
            let inherited = !self.own_namespaces.iter().any(|name| name == namespace);
            let origin = if inherited { INHERITED } else { BUILT_IN };
            return Decision { origin, ..built_in(false, "local namespace", namespace) };
        }

        // Some kinds are left out by default. A sync prefix, whose path is `named`, overrides that only if it names the
        // kind.
        let named = rule.map_or("", |rule| &rule.pattern[self.root.len()..]);
        if let Some(kind) = Kind::of(path).filter(|kind| !kind.is_named_by(named))
            && let Some(reason) = self.defaults.excludes(kind)
        {
            return built_in(false, reason, kind.path);
        }
        if is_root_ca(path) {
            return built_in(false, "site-specific", ROOT_CA);
        }
        // The preset names the state of network plugins, which each site keeps for itself.
        if let Some(pattern) = self.preset.excludes(path).filter(|_| named.is_empty()) {
            return built_in(false, "site-specific", pattern);
        }

        match rule {
            Some(rule) => rule.decision(),
            // The Standby derives its keys from the seed bundles, so even an allow list does not leave them out.
            None if path.starts_with(BUNDLES.as_bytes()) => built_in(true, "seed bundle", BUNDLES),
            None if self.has_allow_list() => built_in(false, "not in sync-prefix-file.txt", ""),
            None => built_in(true, "no rule excludes it", ""),
        }
    }

    /// Whether a sync rule matches an excluded key, such as one in `kube-system`, only through a wildcard.
    ///
    /// Such a rule does not apply to that key, because its author has not named what is excluded.
    fn overreaches(&self, rule: &Rule, key: &[u8]) -> bool {
        let line = rule.pattern.as_bytes();
        let root = self.root.len();
        let is_preset = |key: &[u8]| self.preset.excludes(&key[root..]).is_some();
        if rule.kind.copies() && line.contains(&b'*') && is_preset(key) && !is_preset(line) {
            return true;
        }
        if rule.kind != RuleKind::SyncEqual {
            return false;
        }

        let excluded_kind = Kind::of(&key[root..]).filter(|kind| self.defaults.excludes(kind).is_some());
        let reaches_excluded_kind =
            excluded_kind.is_some_and(|kind| !kind.is_named_by(&rule.pattern[root..]));
        let reaches_local_namespace =
            || self.local_namespace(key).is_some() && self.local_namespace(line).is_none();
        let reaches_root_ca = || is_root_ca(&key[root..]) && !is_root_ca(&line[root..]);
        let reaches_ignored_prefix = || {
            let mut ignored = self.rules.iter().filter(|other| other.kind == RuleKind::IgnorePrefix);
            ignored.any(|other| other.matches(key) && !other.matches(line))
        };
        reaches_excluded_kind || reaches_local_namespace() || reaches_root_ca() || reaches_ignored_prefix()
    }

    /// Whether the key is excluded from replication by an ignore rule or by its namespace.
    pub(super) fn ignores(&self, key: &[u8]) -> bool {
        self.local_namespace(key).is_some()
            || self.rules.iter().any(|rule| !rule.kind.copies() && rule.matches(key))
    }

    /// If the key is an unreplicated namespace, or an object in one, returns that namespace.
    fn local_namespace(&self, key: &[u8]) -> Option<&str> {
        let (resource, rest) = stored_resource(&self.root, std::str::from_utf8(key).ok()?)?;
        let namespace = if resource.is("namespaces") { rest } else { rest.split_once('/')?.0 };
        self.local_namespaces.iter().map(String::as_str).find(|local| *local == namespace)
    }

    fn has_allow_list(&self) -> bool {
        self.restricting().next().is_some()
    }

    /// Returns the sync prefix rules that restrict replication: while there is one, keys without a sync rule are left
    /// out.
    pub(super) fn restricting(&self) -> impl Iterator<Item = &Rule> {
        let prefixes = self.rules.iter().filter(|rule| rule.kind == RuleKind::SyncPrefix);
        prefixes.filter(|rule| !only_adds(&rule.pattern[self.root.len()..]))
    }

    /// Returns the first rule that limits replication to listed prefixes, unless there is none or the list includes
    /// everything.
    pub(super) fn allow_list(&self) -> Option<&Rule> {
        self.restricting().next().filter(|_| self.restricting().all(|rule| rule.pattern != self.root))
    }

    /// Returns these rules with a sync prefix for everything that an allow list leaves out.
    pub(super) fn without_allow_list(&self) -> Self {
        let mut all = self.clone();
        all.rules.push(Rule::new(RuleKind::SyncPrefix, self.root.clone(), BUILT_IN));
        all
    }

    /// Returns the range of the keys that start with `path` after the API servers' etcd prefix.
    pub(super) fn span(&self, path: &str) -> Span {
        let start = Bytes::from(format!("{}{path}", self.root));
        Span { end: prefix_end(&start), start }
    }

    /// Returns disjoint ranges of etcd keys that cover all replicated keys, grouped into the two stages of a full copy.
    ///
    /// ConfigMaps and Secrets come last: they are usually encrypted, so their owners are unknown.
    pub(super) fn stages(&self) -> [Vec<Span>; 2] {
        let synced = self.rules.iter().filter(|rule| rule.kind.copies());
        let mut listed: Vec<&str> =
            synced.map(|rule| rule.literal().get(self.root.len()..).unwrap_or_default()).collect();
        let wanted = |large: &&str| listed.iter().any(|path| path.starts_with(large.trim_end_matches('/')));
        let unread: Vec<&str> = ["events/", "pods/"].into_iter().filter(|large| !wanted(large)).collect();
        if !self.has_allow_list() {
            listed.push("");
        }

        // Each call of `take` returns the parts of its paths that no earlier call has covered.
        let mut covered: Vec<Span> = Vec::new();
        let mut take = |paths: &[&str]| {
            let mut taken = Vec::new();
            for span in paths.iter().map(|path| self.span(path)) {
                taken.extend(covered.iter().fold(vec![span.clone()], subtract));
                covered.push(span);
            }
            taken
        };

        take(&unread);
        let first = take(&[BUNDLES, CRDS, "namespaces/"]);
        let last = take(&["configmaps/", "secrets/"]);
        [[first, take(&listed)].concat(), last]
    }
}

fn is_root_ca(path: &[u8]) -> bool {
    path.starts_with(b"configmaps/") && path.ends_with(b"/kube-root-ca.crt")
}

/// Whether a sync prefix only adds to what is replicated, because it names seed bundles or a kind that can be left out
/// by default. Any other one limits replication to the listed prefixes.
fn only_adds(path: &str) -> bool {
    let names = |path: &str| {
        path.starts_with(BUNDLES.trim_end_matches('/'))
            || KINDS.iter().any(|kind| kind.treatment != Treatment::Copied && kind.is_named_by(path))
    };
    names(path) || stored_spelling(path).is_some_and(|stored| names(&stored))
}

/// Removes the keys of `hole` from each of the spans.
fn subtract(spans: Vec<Span>, hole: &Span) -> Vec<Span> {
    let around = |span: Span| {
        let before = span.start.clone()..span.end.clone().min(hole.start.clone());
        [before, span.start.max(hole.end.clone())..span.end]
    };
    spans.into_iter().flat_map(around).filter(|span| !span.is_empty()).collect()
}

/// Rewrites `PLURAL.GROUP/REST` to `GROUP/PLURAL/REST`, where an API server stores custom resources.
fn stored_spelling(path: &str) -> Option<String> {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    let (plural, group) = first.split_once('.')?;
    let mut known = KINDS.iter().map(|kind| kind.path).chain([BUNDLES]);
    let is_group = known.any(|path| path.split('/').next() == Some(first));
    (group.contains('.') && !is_group).then(|| format!("{group}/{plural}/{rest}"))
}
