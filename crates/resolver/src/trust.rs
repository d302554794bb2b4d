//! Which namespaces may use the identity of the process.

use std::collections::BTreeSet;

/// The namespaces of `--trusted-namespaces`, which may use the operator's own identity, and whose values are searched
/// for in other namespaces. Every other namespace is isolated. `*` stands for all, as does [`Self::default`], which is
/// for a process that serves one person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedNamespaces(BTreeSet<String>);

impl TrustedNamespaces {
    /// Whether `namespace` is trusted.
    pub fn contains(&self, namespace: &str) -> bool {
        self.0.contains("*") || self.0.contains(namespace)
    }
}

impl Default for TrustedNamespaces {
    fn default() -> Self {
        Self::from_iter(["*".to_owned()])
    }
}

impl FromIterator<String> for TrustedNamespaces {
    fn from_iter<T: IntoIterator<Item = String>>(names: T) -> Self {
        Self(names.into_iter().filter(|name| !name.is_empty()).collect())
    }
}
