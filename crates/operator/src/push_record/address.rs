//! The resolved addresses of entries, and how two of them relate. Two stores that lead to the same remote secret
//! give it the same address. Pure.

use std::collections::BTreeMap;

use coffer_providers::contract::Address;
use serde::{Deserialize, Serialize};

/// A remote address, together with the provider that has resolved it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Location {
    pub(crate) provider: String,
    #[serde(flatten)]
    pub(crate) address: Address,
}

impl Location {
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.provider == other.provider && self.address.overlaps(&other.address)
    }

    /// Whether deleting this certainly removes all of `other`. An overlap is only a possibility.
    pub(crate) fn encloses(&self, other: &Self) -> bool {
        let has_part = self.address.part.is_empty() || self.address.part == other.address.part;
        has_part && self.address.account == other.address.account && self.has_name_of(other)
    }

    /// Whether the two addresses are equal, except that only one of them names its cloud account.
    pub(crate) fn differs_by_unknown_account(&self, other: &Self) -> bool {
        let (one, two) = (&self.address, &other.address);
        one.account.is_empty() != two.account.is_empty() && one.part == two.part && self.has_name_of(other)
    }

    /// Whether the two addresses are equal apart from their properties and cloud accounts.
    fn has_name_of(&self, other: &Self) -> bool {
        let (one, two) = (&self.address, &other.address);
        (&one.object, &one.backend, &one.fingerprint) == (&two.object, &two.backend, &two.fingerprint)
            && self.provider == other.provider
    }

    /// The address of the whole remote secret, without any property.
    pub(crate) fn whole(&self) -> Self {
        let mut whole = self.clone();
        whole.address.part.clear();
        whole
    }

    /// The address of the remote secret, if this is one of its properties.
    pub(crate) fn parent(&self) -> Option<Self> {
        (!self.address.part.is_empty()).then(|| self.whole())
    }

    /// Whether both may be in one remote secret, and so share its earlier versions.
    pub(crate) fn shares_history(&self, other: &Self) -> bool {
        self.address.object == other.address.object && self.overlaps(&other.whole())
    }

    /// Whether two addresses that look different may lead to one value: their backends may be two names of one server,
    /// or their stores' settings may complete their names alike.
    pub(crate) fn may_alias(&self, other: &Self) -> bool {
        if self.address.object != other.address.object {
            return self.may_be_rewritten(other);
        }
        let mut moved = other.clone();
        moved.address.backend.clone_from(&self.address.backend);
        self.overlaps(&moved)
    }

    /// Whether the settings of one may add the text by which their names differ, as the URL of a webhook can.
    fn may_be_rewritten(&self, other: &Self) -> bool {
        let (one, two) = (&self.address, &other.address);
        (&self.provider, &one.backend) == (&other.provider, &two.backend)
            && one.fingerprint != two.fingerprint
            && one.object != two.object
            && (one.object.contains(&two.object) || two.object.contains(&one.object))
    }
}

/// Groups `items` by `key`, in the order of their first members. An item without a key stays alone.
pub(crate) fn grouped<T, K: Ord>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> Option<K>,
) -> Vec<Vec<T>> {
    let mut groups = Vec::<Vec<T>>::new();
    let mut positions = BTreeMap::new();
    for item in items {
        let next = groups.len();
        match groups.get_mut(key(&item).map_or(next, |key| *positions.entry(key).or_insert(next))) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_receipt_covers_only_what_is_certainly_inside_it() {
        let at = |part: &str, account: &str| {
            let address =
                json!({"provider": "p", "backend": "b", "object": "o", "part": part, "account": account});
            Location::deserialize(address).unwrap()
        };
        let whole = at("", "");
        assert!(whole.encloses(&whole) && whole.encloses(&at("a", "")));
        assert!(!at("a", "").encloses(&whole) && !at("a", "").encloses(&at("b", "")));
        assert!(whole.overlaps(&at("", "other")) && !whole.encloses(&at("", "other")));
    }
}
