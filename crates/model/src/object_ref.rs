//! A reference to a Kubernetes object of any kind.

use std::cmp::Ordering;
use std::fmt;

/// Identifies one object. It is displayed as `KIND/NAME`, and ordered by that form and then by namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ObjectRef {
    /// `KIND`, or kubectl's `KIND.GROUP` where the kind alone is ambiguous.
    pub kind: String,
    /// The object's namespace, or `None` for a cluster-scoped object.
    pub namespace: Option<String>,
    /// The object's name.
    pub name: String,
}

impl ObjectRef {
    /// Creates a reference. As in an object's metadata, an empty `namespace` means that the object is cluster-scoped.
    pub fn new(kind: impl Into<String>, namespace: &str, name: impl Into<String>) -> Self {
        let namespace = (!namespace.is_empty()).then(|| namespace.to_owned());
        Self { kind: kind.into(), namespace, name: name.into() }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.kind, self.name)
    }
}

impl Ord for ObjectRef {
    fn cmp(&self, other: &Self) -> Ordering {
        let [ours, theirs] = [self, other].map(|it| it.kind.bytes().chain(*b"/"));
        ours.cmp(theirs).then_with(|| (&self.name, &self.namespace).cmp(&(&other.name, &other.namespace)))
    }
}

impl PartialOrd for ObjectRef {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_sort_like_their_displayed_form() {
        let mut objects =
            [("Job", "a", "y"), ("JobSet", "a", "a"), ("Job", "b", "x"), ("Job.example.com", "", "z")]
                .map(|(kind, namespace, name)| ObjectRef::new(kind, namespace, name));
        objects.sort();
        assert_eq!(objects.map(|it| it.to_string()), ["Job.example.com/z", "Job/x", "Job/y", "JobSet/a"]);
    }
}
