//! Adapts a manager's fields to a changed schema. If a list or map has become atomic, the owner of some of its
//! parts now owns the whole.

use crate::fields::element::PathElement;
use crate::fields::set::Set;
use crate::fields::shape::{AtomKind, Items, Node, Schema};

/// Adapts a manager's owned paths to a changed schema: those inside a list or map that has become atomic are replaced
/// with the path of that list or map.
pub(crate) fn reconcile(schema: Schema<'_>, set: Set) -> Set {
    let mut finder = AtomicFinder { path: Vec::new(), whole: Set::default() };
    finder.walk(Node::root(schema), Some(&set), false);
    if finder.whole.is_empty() {
        return set;
    }
    set.recursive_difference(&finder.whole).union(&finder.whole)
}

struct AtomicFinder {
    path: Vec<PathElement>,
    /// The paths of the lists and maps that the schema has made atomic, so that they are owned as a whole.
    whole: Set,
}

impl AtomicFinder {
    fn walk(&mut self, node: Node<'_>, set: Option<&Set>, owns_whole: bool) {
        match node.atom().kind() {
            AtomKind::Scalar(_) => {}
            AtomKind::List(list) => {
                if !owns_whole && matches!(list.items, Items::Atomic) {
                    self.whole.insert(&self.path);
                    return;
                }
                self.below(set, &mut |_| Some(list.item));
            }
            AtomKind::Map(map) if map.is_untyped() => {}
            AtomKind::Map(map) => {
                if !owns_whole && map.atomic {
                    if set.is_some_and(|set| !set.is_empty()) {
                        self.whole.insert(&self.path);
                    }
                    return;
                }
                self.below(set, &mut |element| match element {
                    PathElement::Field(name) => map.field(name.as_str()).or_else(|| map.element()),
                    _ => map.element(),
                });
            }
        }
    }

    fn below<'a>(&mut self, set: Option<&Set>, node_of: &mut dyn FnMut(&PathElement) -> Option<Node<'a>>) {
        let Some(set) = set else { return };
        let only_children =
            set.children().iter().map(|(element, _)| element).filter(|element| !set.has(element));
        let mut all: Vec<_> = only_children.chain(set.members()).collect();
        all.sort();
        for element in all {
            // Fields that the schema does not know are left alone.
            let Some(node) = node_of(element) else { continue };
            let below = set.below(element);
            let owns_whole = set.has(element) && below.is_none();
            self.path.push(element.clone());
            self.walk(node, below, owns_whole);
            self.path.pop();
        }
    }
}
