//! From remote keys to API paths.

use super::Spec;
use crate::contract::{Result, config};
use crate::https::escape;

/// The mount of a Vault KV engine, which turns remote keys into API paths.
pub(crate) struct Mount {
    /// The mount's path as the store spells it. If it is empty, every remote key starts with its mount.
    pub(crate) path: String,
    /// Whether it is KV v2.
    pub(crate) versioned: bool,
    /// Whether the mount path is removed from a remote key that starts with it.
    strips_prefix: bool,
}

impl Mount {
    pub(crate) fn of(spec: &Spec) -> Self {
        Self { path: spec.path.clone(), versioned: spec.version != "v1", strips_prefix: true }
    }

    /// Treats every key as relative to the mount, even if it starts with the mount path.
    #[cfg(feature = "openbao")]
    pub(crate) fn with_literal_keys(self) -> Self {
        Self { strips_prefix: false, ..self }
    }

    /// The path of a secret's value.
    pub(super) fn data(&self, key: &str) -> Result<String> {
        if !self.path.is_empty() {
            self.join(&self.path, "data", self.relative(key))
        } else if self.versioned && !key.contains("/data/") {
            let (mount, rest) = key.split_once('/').unwrap_or((key, ""));
            self.join(mount, "data", rest)
        } else {
            clean(key)
        }
    }

    /// The server, the namespace and the path of a secret's value.
    pub(crate) fn location(&self, spec: &Spec, key: &str) -> Option<String> {
        let path =
            clean(&format!("{}/{}", spec.namespace.as_deref().unwrap_or_default(), self.data(key).ok()?));
        Some(format!("{}/{}", coffer_http::redact_url(&spec.server).trim_end_matches('/'), path.ok()?))
    }

    /// The path of a secret's metadata.
    pub(super) fn metadata(&self, key: &str) -> Result<String> {
        self.literal_metadata(self.relative(key))
    }

    /// The remote key of the secret that a listing of the mount calls `name`, which may itself start with the mount
    /// path.
    pub(super) fn key_of(&self, name: &str) -> String {
        match self.relative(name) == name {
            true => name.to_owned(),
            false => format!("{}/{}{name}", self.path, if self.versioned { "data/" } else { "" }),
        }
    }

    /// The path of a listing or of metadata, for a `key` from which the mount path is not stripped.
    pub(super) fn literal_metadata(&self, key: &str) -> Result<String> {
        if !self.path.is_empty() || !self.versioned {
            self.join(&self.path, "metadata", key)
        } else if key.contains("data") {
            clean(&key.replacen("/data/", "/metadata/", 1))
        } else {
            Err(config("provided Path isn't a valid kv v2 path"))
        }
    }

    /// Returns the API path of the metadata and versions of the KV v2 secret at `key`.
    pub(super) fn versions(&self, key: &str) -> Option<String> {
        if !self.path.is_empty() {
            return self.metadata(key).ok();
        }
        self.data(key).ok()?.split_once("/data/").map(|(mount, rest)| format!("{mount}/metadata/{rest}"))
    }

    /// `key` without the mount path, if it repeats that.
    pub(super) fn relative<'a>(&self, key: &'a str) -> &'a str {
        match key
            .strip_prefix(&self.path)
            .and_then(|rest| rest.strip_prefix('/'))
            .filter(|_| self.strips_prefix && !self.path.is_empty())
        {
            Some(rest) if self.versioned => rest.strip_prefix("data/").unwrap_or(rest),
            Some(rest) => rest,
            None => key,
        }
    }

    /// Joins the parts of a path. It cleans `key` on its own first, so that it cannot leave the mount.
    fn join(&self, mount: &str, section: &str, key: &str) -> Result<String> {
        clean(&format!("{mount}/{}/{}", if self.versioned { section } else { "" }, clean(key)?))
    }
}

/// Cleans a path and escapes it for a URL.
pub(super) fn escaped(path: &str) -> Result<String> {
    Ok(clean(path)?.split('/').map(escape).collect::<Vec<_>>().join("/"))
}

/// Go's `path.Clean` without a leading slash, except that a `..` above the start is an error.
fn clean(path: &str) -> Result<String> {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop().ok_or_else(|| config(format!("the path {path:?} leaves its mount")))?;
            }
            name => segments.push(name),
        }
    }
    Ok(segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(path: Option<&str>, versioned: bool) -> Mount {
        Mount { path: path.unwrap_or_default().to_owned(), versioned, strips_prefix: true }
    }

    #[test]
    fn data_paths_are_upstreams() {
        let cases = [
            (Some("secret/path"), true, "foo", "secret/path/data/foo"),
            (Some("secret/path"), true, "secret/path/foo", "secret/path/data/foo"),
            (Some("secret/path"), true, "secret/path/data/foo", "secret/path/data/foo"),
            (Some("secret/path"), false, "foo", "secret/path/foo"),
            (Some("secret/path"), false, "secret/path/foo", "secret/path/foo"),
            (None, true, "secret/path/foo", "secret/data/path/foo"),
            (None, true, "secret/path/data/foo", "secret/path/data/foo"),
            (None, true, "foo", "foo/data"),
            (None, false, "secret/foo", "secret/foo"),
        ];
        for (mount, version_two, key, expected) in cases {
            assert_eq!(at(mount, version_two).data(key).unwrap(), expected, "{mount:?} {version_two} {key}");
        }
    }

    #[test]
    fn metadata_paths_are_upstreams() {
        let cases = [
            (Some("kv"), true, "foo", Some("kv/metadata/foo")),
            (Some("kv"), true, "kv/foo", Some("kv/metadata/foo")),
            (Some("kv"), true, "kv/data/foo", Some("kv/metadata/foo")),
            (Some("kv"), false, "foo", Some("kv/foo")),
            (None, true, "kv/data/foo", Some("kv/metadata/foo")),
            (None, true, "kv/foo", None),
            (None, false, "kv/foo", Some("kv/foo")),
        ];
        for (mount, version_two, key, expected) in cases {
            assert_eq!(at(mount, version_two).metadata(key).ok().as_deref(), expected, "{mount:?} {key}");
        }
    }

    #[test]
    fn versions_paths_follow_the_data() {
        let cases = [
            (Some("secret"), "foo", Some("secret/metadata/foo")),
            (Some("secret"), "secret/data/foo", Some("secret/metadata/foo")),
            (Some("a/data/b"), "foo", Some("a/data/b/metadata/foo")),
            (Some("secret"), "my/data/foo", Some("secret/metadata/my/data/foo")),
            (None, "secret/foo", Some("secret/metadata/foo")),
            (None, "secret/data/foo", Some("secret/metadata/foo")),
            (None, "foo", None),
        ];
        for (mount, key, expected) in cases {
            assert_eq!(at(mount, true).versions(key).as_deref(), expected, "{mount:?} {key}");
        }
    }

    #[test]
    fn a_key_cannot_leave_its_mount() {
        for key in ["..", "../metadata/a", "a/../../../other/data/a", "kv/../other/a"] {
            assert!(at(Some("kv"), true).data(key).is_err(), "{key}");
        }
        assert_eq!(escaped("kv/a b?x=1#y%41/").unwrap(), "kv/a%20b%3Fx%3D1%23y%2541");
    }
}
