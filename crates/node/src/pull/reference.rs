//! Image names, and the patterns that select credentials for them.

use std::sync::LazyLock;

use regex::Regex;

const DEFAULT_REGISTRY: &str = "docker.io";
/// The name under which `docker login` stores the default registry.
pub(super) const LEGACY_REGISTRY: &str = "index.docker.io";

/// Matches an image name without its registry, and captures the path before the tag and the digest.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    let part = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
    Regex::new(&format!(r"(?-u)^({part}(?:/{part})*)(?::\w[\w.-]{{0,127}})?(?:@[a-z0-9]+:[0-9a-f]{{32,}})?$"))
        .expect("a valid pattern")
});

/// An image's full repository name, without tag or digest; `None` if the name is invalid.
pub(super) fn repository(image: &str) -> Option<String> {
    let (registry, rest) = match image.split_once('/') {
        Some((LEGACY_REGISTRY, rest)) => (DEFAULT_REGISTRY, rest),
        Some((first, rest)) if is_registry_host(first) => (first, rest),
        _ => (DEFAULT_REGISTRY, image),
    };

    let path = REFERENCE.captures(rest)?.get(1)?.as_str();
    let library = if registry == DEFAULT_REGISTRY && !path.contains('/') { "library/" } else { "" };
    let is_valid = registry.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte));
    is_valid.then(|| format!("{registry}/{library}{path}"))
}

/// Whether the first element of an image name is a registry and not a path on the default registry, by Docker's rule.
fn is_registry_host(element: &str) -> bool {
    element == "localhost" || element.contains(['.', ':']) || element != element.to_lowercase()
}

pub(super) fn is_on_default_registry(repository: &str) -> bool {
    registry(repository) == DEFAULT_REGISTRY
}

pub(super) fn registry(repository: &str) -> &str {
    repository.split('/').next().unwrap_or_default()
}

/// Removes the scheme, user, query and API version from a registry key of a Docker configuration.
pub(super) fn normalize(key: &str) -> String {
    let key = key.strip_prefix("https://").or(key.strip_prefix("http://")).unwrap_or(key);
    let key = key.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = key.split_at(registry(key).len());
    let path = if path.starts_with("/v1/") || path.starts_with("/v2/") { &path[3..] } else { path };

    let host = authority.rsplit('@').next().unwrap_or_default();
    let path = if path == "/" { "" } else { path };
    format!("{host}{path}")
}

/// The first part in which an image repository differs from a credential's pattern, to explain why that was not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mismatch {
    Host,
    Port,
    Path,
}

impl Mismatch {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Port => "port",
            Self::Path => "path",
        }
    }
}

/// Matches a repository as the kubelet does: the host label by label, the port exactly, and the path by its prefix.
pub(super) fn matches(pattern: &str, repository: &str) -> Result<(), Mismatch> {
    let pattern = Parts::of(pattern);
    let repository = Parts::of(repository);
    let host_matches = pattern.host_labels.len() == repository.host_labels.len()
        && pattern
            .host_labels
            .iter()
            .zip(&repository.host_labels)
            .all(|(pattern, label)| glob(pattern, label));

    if !host_matches {
        Err(Mismatch::Host)
    } else if pattern.port != repository.port {
        Err(Mismatch::Port)
    } else if !repository.path.starts_with(pattern.path) {
        Err(Mismatch::Path)
    } else {
        Ok(())
    }
}

/// The parts of a repository or of a pattern. An absent port or path is empty.
struct Parts<'a> {
    host_labels: Vec<&'a str>,
    port: &'a str,
    path: &'a str,
}

impl<'a> Parts<'a> {
    fn of(name: &'a str) -> Self {
        let (authority, path) = name.split_at(registry(name).len());
        let (host, port) =
            authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, ""));
        Self { host_labels: host.split('.').collect(), port, path }
    }
}

/// Matches one label of a host.
/// `*` is the only wildcard, since no other survives the kubelet's parsing of a pattern as a URL.
fn glob(pattern: &str, label: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == label };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = label.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_get_the_default_registry() {
        for (image, expected) in [
            ("nginx:1", Some("docker.io/library/nginx")),
            ("team/app", Some("docker.io/team/app")),
            (&format!("r.example:5000/a/b:1@sha256:{}", "0".repeat(64)), Some("r.example:5000/a/b")),
            ("Nginx", None),
            ("https://r.example/a", None),
            ("", None),
        ] {
            assert_eq!(repository(image).as_deref(), expected, "{image}");
        }
    }

    #[test]
    fn keys_match_by_host_labels_port_and_path_prefix() {
        for (key, repository, expected) in [
            ("*.r.example", "eu.r.example/a", Ok(())),
            ("*.r.example", "r.example/a", Err(Mismatch::Host)),
            ("*r.example", "r.example/a", Ok(())),
            ("a*b*c.example", "ac.example/a", Err(Mismatch::Host)),
            ("r.example", "r.example.other/a", Err(Mismatch::Host)),
            ("r.example", "r.example:443/a", Err(Mismatch::Port)),
            ("https://r.example/v1/", "r.example/a", Ok(())),
            ("https://r.example/v1", "r.example/a", Err(Mismatch::Path)),
            ("r.example/v2/team", "r.example/teams/a", Ok(())),
        ] {
            assert_eq!(matches(&normalize(key), repository), expected, "{key}");
        }
    }
}
