//! The Policy of audit.k8s.io/v1: which requests the audit log records, and at which stages.

use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};
use coffer_types::{Value, names};

use crate::document::{self, Rejected};
use crate::strict::{At, Strict};

const LEVELS: [&str; 4] = ["None", "Metadata", "Request", "RequestResponse"];
const STAGES: [&str; 4] = ["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"];

/// A point in the handling of a request at which an audit event can be logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The request has been authenticated, and is about to be handled.
    RequestReceived,
    /// The headers of a long-running response, such as a watch, have been sent.
    ResponseStarted,
    /// The response has been sent completely.
    ResponseComplete,
    /// The request's handler has panicked.
    Panic,
}

impl Stage {
    /// Returns the stage's name, as audit policies and events spell it.
    pub fn as_str(self) -> &'static str {
        STAGES[self as usize]
    }
}

/// The stages at which a request is logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stages([bool; STAGES.len()]);

impl Stages {
    /// Whether the request is logged at `stage`.
    pub fn contains(self, stage: Stage) -> bool {
        self.0[stage as usize]
    }
}

/// The attributes of a request that audit rules match.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request<'a> {
    /// Name of the user.
    pub user: &'a str,
    /// Groups of the user.
    pub groups: &'a [String],
    /// The API verb, such as `get` or `list`.
    pub verb: &'a str,
    /// The URL path of a non-resource request. `None` for a request to a resource.
    pub path: Option<&'a str>,
    /// API group.
    pub group: &'a str,
    /// The resource's plural name.
    pub resource: &'a str,
    /// The subresource, or "" if there is none.
    pub subresource: &'a str,
    /// The namespace, or "" if the request has none.
    pub namespace: &'a str,
    /// The object's name, or "" if the request has none.
    pub name: &'a str,
}

/// A validated audit policy.
#[derive(Debug, Default)]
pub struct Policy {
    omitted_stages: Vec<String>,
    rules: Vec<Rule>,
}

#[derive(Debug, Default)]
struct Rule {
    level: String,
    users: Vec<String>,
    groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<Resources>,
    namespaces: Vec<String>,
    paths: Vec<String>,
    omitted_stages: Vec<String>,
}

#[derive(Debug, Default)]
struct Resources {
    group: String,
    resources: Vec<String>,
    names: Vec<String>,
}

impl Policy {
    /// Parses and validates a policy in YAML or JSON.
    ///
    /// # Errors
    /// When the policy is invalid, with upstream's messages. An unknown field is an error too, although upstream
    /// only warns: a rule of level `None` whose only condition is misspelt would switch the log off.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        Self::decode(text).map_err(|rejected| rejected.to_string())
    }

    pub(crate) fn decode(text: &[u8]) -> Result<Self, Rejected> {
        let undecodable = |why: String| Rejected::Decode(format!("failed decoding: {why}"));
        let tree = document::parse(text).map_err(|error| undecodable(error.to_string()))?;
        if (tree.object.api_version(), tree.object.kind()) != ("audit.k8s.io/v1", "Policy") {
            return Err(undecodable("apiVersion must be audit.k8s.io/v1, and kind Policy".to_owned()));
        }

        let mut policy = Self::default();
        let mut strict = Strict::default();
        let root = At::root();
        for (name, value) in strict.object(&tree.object, &root, "v1.Policy") {
            let at = root.field("Policy", name);
            match name {
                "apiVersion" | "kind" | "metadata" | "omitManagedFields" => {}
                "omitStages" => {
                    policy.omitted_stages = read_list(&mut strict, value, &at, "[]v1.Stage", Strict::text)
                }
                "rules" => policy.rules = read_list(&mut strict, value, &at, "[]v1.PolicyRule", Rule::read),
                _ => strict.unknown(&root, name),
            }
        }
        strict.finish(tree.strict_errors).map_err(undecodable)?;

        let mut errors = check_stages(&policy.omitted_stages, &Path::new("omitStages"));
        for (index, rule) in policy.rules.iter().enumerate() {
            rule.check(&Path::new("rules").index(index), &mut errors);
        }
        Rejected::unless_empty(errors)?;
        if policy.rules.is_empty() {
            return Err(Rejected::Other("loaded illegal policy with 0 rules".to_owned()));
        }
        Ok(policy)
    }

    /// Returns the stages at which `request` is logged, or `None` if it is not logged. The first matching rule
    /// decides.
    pub fn stages(&self, request: &Request<'_>) -> Option<Stages> {
        let rule = self.rules.iter().find(|rule| rule.matches(request))?;
        let logged = |stage: &str| {
            self.omitted_stages.iter().chain(&rule.omitted_stages).all(|omitted| omitted != stage)
        };
        (rule.level != "None").then(|| Stages(STAGES.map(logged)))
    }

    /// Whether a rule has the level `Request` or `RequestResponse`.
    pub fn asks_for_bodies(&self) -> bool {
        self.rules.iter().any(|rule| rule.level.starts_with("Request"))
    }
}

impl Rule {
    fn read(strict: &mut Strict, value: &Value, at: &At) -> Self {
        let mut rule = Self::default();
        for (name, value) in strict.object(value, at, "v1.PolicyRule") {
            let here = at.field("PolicyRule", name);
            let mut strings = || read_list(strict, value, &here, "[]string", Strict::text);
            match name {
                "users" => rule.users = strings(),
                "userGroups" => rule.groups = strings(),
                "verbs" => rule.verbs = strings(),
                "namespaces" => rule.namespaces = strings(),
                "nonResourceURLs" => rule.paths = strings(),
                "omitStages" => rule.omitted_stages = strings(),
                "level" => rule.level = strict.text(value, &here),
                "resources" => {
                    rule.resources = read_list(strict, value, &here, "[]v1.GroupResources", Resources::read)
                }
                "omitManagedFields" => {}
                _ => strict.unknown(at, name),
            }
        }
        rule
    }

    fn check(&self, path: &Path, errors: &mut FieldErrors) {
        match self.level.as_str() {
            "" => errors.push(FieldError::required(&path.child("level"), "")),
            level if LEVELS.contains(&level) => {}
            level => errors.push(FieldError::not_supported(&path.child("level"), level, &LEVELS)),
        }

        let urls = path.child("nonResourceURLs");
        for (index, url) in self.paths.iter().enumerate().filter(|(_, url)| *url != "*") {
            let mut reject = |detail| errors.push(FieldError::invalid(&urls.index(index), url, detail));
            if !url.starts_with('/') {
                reject("non-resource URL rules must begin with a '/' character");
            }
            if url.strip_suffix('*').unwrap_or(url).contains('*') {
                reject("non-resource URL wildcards '*' must be the final character of the rule");
            }
        }

        for resources in &self.resources {
            resources.check(&path.child("resources"), errors);
        }
        errors.extend(check_stages(&self.omitted_stages, &path.child("omitStages")));
        if !self.paths.is_empty() && self.is_about_resources() {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            errors.push(FieldError::invalid(&urls, &string_array(&self.paths), detail));
        }
    }

    fn is_about_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn matches(&self, request: &Request<'_>) -> bool {
        let target_matches = match request.path {
            Some(path) => {
                let covers =
                    |url: &String| url.strip_suffix('*').map_or(url == path, |start| path.starts_with(start));
                !self.is_about_resources() && allows(&self.paths, covers)
            }
            None => {
                self.paths.is_empty()
                    && allows(&self.namespaces, |namespace| namespace == request.namespace)
                    && allows(&self.resources, |resources| resources.matches(request))
            }
        };
        target_matches
            && allows(&self.users, |user| user == request.user)
            && allows(&self.groups, |group| request.groups.contains(group))
            && allows(&self.verbs, |verb| verb == request.verb)
    }
}

impl Resources {
    fn read(strict: &mut Strict, value: &Value, at: &At) -> Self {
        let mut read = Self::default();
        for (name, value) in strict.object(value, at, "v1.GroupResources") {
            let here = at.field("GroupResources", name);
            match name {
                "group" => read.group = strict.text(value, &here),
                "resources" => read.resources = read_list(strict, value, &here, "[]string", Strict::text),
                "resourceNames" => read.names = read_list(strict, value, &here, "[]string", Strict::text),
                _ => strict.unknown(at, name),
            }
        }
        read
    }

    fn check(&self, path: &Path, errors: &mut FieldErrors) {
        let violations = names::is_dns1123_subdomain(&self.group);
        if !matches!(self.group.as_str(), "" | "*") && !violations.is_empty() {
            errors.push(FieldError::invalid(&path.child("group"), &self.group, violations.join(",")));
        }
        if !self.names.is_empty() && self.resources.is_empty() {
            let detail = "using resourceNames requires at least one resource";
            errors.push(FieldError::invalid(
                &path.child("resourceNames"),
                &string_array(&self.names),
                detail,
            ));
        }
    }

    fn matches(&self, request: &Request<'_>) -> bool {
        let Request { resource, subresource, .. } = *request;
        let covers = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == resource && subresource.is_empty()),
            Some((parent, "*")) => parent == resource,
            Some((parent, child)) => {
                (parent == "*" || parent == resource) && !child.is_empty() && child == subresource
            }
        };
        (self.group == "*" || self.group == request.group)
            && allows(&self.resources, covers)
            && allows(&self.names, |name| name == request.name)
    }
}

/// Whether a rule's `list` has an entry that `fits`. An empty list matches everything.
fn allows<T>(list: &[T], fits: impl FnMut(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(fits)
}

fn read_list<T>(
    strict: &mut Strict,
    list: &Value,
    at: &At,
    go_type: &str,
    read: fn(&mut Strict, &Value, &At) -> T,
) -> Vec<T> {
    let items = strict.list(list, at, go_type).iter().enumerate();
    items.map(|(index, item)| read(strict, item, &at.item(index))).collect()
}

fn check_stages(stages: &[String], path: &Path) -> FieldErrors {
    let wrong = stages.iter().enumerate().filter(|(_, stage)| !STAGES.contains(&stage.as_str()));
    let detail = format!("allowed stages are {}", STAGES.join(","));
    wrong.map(|(index, stage)| FieldError::invalid(&path.index(index), stage, &detail)).collect()
}

fn string_array(strings: &[String]) -> Value {
    Value::Array(strings.iter().map(|text| text.as_str().into()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rest: &str) -> Result<Policy, String> {
        Policy::parse(format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rest}").as_bytes())
    }

    /// Based on upstream's TestChecker. Each rule is listed with the names of the requests that it matches.
    #[test]
    fn a_rule_matches_as_upstream() {
        let groups = ["humans".to_owned()];
        let request = Request { user: "u", groups: &groups, verb: "get", ..Request::default() };
        let pod = Request { resource: "pods", namespace: "default", name: "a", ..request };
        let requests = [
            ("pod", pod),
            ("log", Request { subresource: "log", ..pod }),
            (
                "role",
                Request {
                    group: "rbac.authorization.k8s.io",
                    resource: "clusterroles",
                    name: "b",
                    ..request
                },
            ),
            ("path", Request { path: Some("/logs/a"), ..request }),
        ];
        for (rule, expected) in [
            ("users: [u], userGroups: [humans], verbs: [get]", "pod log role path"),
            ("users: [v]", ""),
            ("userGroups: [machines]", ""),
            ("verbs: [create]", ""),
            ("namespaces: ['']", "role"),
            ("resources: [{group: ''}]", "pod log"),
            ("resources: [{resources: [pods]}]", "pod"),
            ("resources: [{resources: [pods/log]}]", "log"),
            ("resources: [{resources: ['*/log']}]", "log"),
            ("resources: [{resources: ['pods/*']}]", "pod log"),
            ("resources: [{group: '*', resources: ['*'], resourceNames: [b]}]", "role"),
            ("nonResourceURLs: ['/logs*']", "path"),
            ("nonResourceURLs: [/logs]", ""),
        ] {
            let policy = parse(&format!("rules: [{{level: Metadata, {rule}}}]")).expect(rule);
            let logged = requests.iter().filter(|(_, request)| policy.stages(request).is_some());
            assert_eq!(logged.map(|(name, _)| *name).collect::<Vec<_>>().join(" "), expected, "{rule}");
        }
    }

    #[test]
    fn the_first_rule_decides_and_omitted_stages_add_up() {
        let text = "omitStages: [Panic]\nrules: [{level: None, verbs: [get]}, {level: Request, omitStages: [RequestReceived]}]";
        let policy = parse(text).expect("a policy");
        assert_eq!(policy.stages(&Request { verb: "get", ..Request::default() }), None);
        assert_eq!(policy.stages(&Request::default()), Some(Stages([false, true, true, false])));
        assert!(policy.asks_for_bodies());
    }

    /// Based on upstream's TestValidatePolicy.
    #[test]
    fn an_invalid_policy_is_rejected_with_its_field() {
        for (rules, expected) in [
            ("", "loaded illegal policy with 0 rules"),
            ("{}", "rules[0].level: Required value"),
            ("{level: All}", "rules[0].level: Unsupported value: \"All\""),
            ("{level: None, user: [a]}", "unknown field \"rules[0].user\""),
            ("{level: None, users: a}", "PolicyRule.rules.users of type []string"),
            ("{level: None, nonResourceURLs: [logs]}", "must begin with a '/' character"),
            ("{level: None, nonResourceURLs: ['/*/a']}", "must be the final character"),
            ("{level: None, nonResourceURLs: [/a], namespaces: [a]}", "cannot apply to both"),
            ("{level: None, resources: [{group: apps/v1}]}", "rules[0].resources.group: Invalid value"),
            ("{level: None, resources: [{resourceNames: [a]}]}", "requires at least one resource"),
            ("{level: None, omitStages: [End]}", "rules[0].omitStages[0]: Invalid value: \"End\""),
        ] {
            let error = parse(&format!("rules: [{rules}]")).expect_err(rules);
            assert!(error.contains(expected), "{rules}: {error}");
        }
    }
}
