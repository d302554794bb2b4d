//! The label values of one series, in one allocation.

use std::cmp::Ordering;

/// The byte that ends each value. UTF-8 never contains it.
const END: u8 = 0xff;

/// The values, each followed by [`END`]. They compare like a list of strings.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Labels(Box<[u8]>);

impl Labels {
    pub(super) fn new(values: &[&str]) -> Self {
        let mut bytes = Vec::with_capacity(values.iter().map(|value| value.len() + 1).sum());
        for value in values {
            bytes.extend_from_slice(value.as_bytes());
            bytes.push(END);
        }
        Self(bytes.into())
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        self.parts().map(|part| str::from_utf8(part).expect("each part was a string"))
    }

    pub(super) fn compare(&self, values: &[&str]) -> Ordering {
        self.parts().cmp(values.iter().map(|value| value.as_bytes()))
    }

    pub(super) fn starts_with(&self, values: &[&str]) -> bool {
        self.parts().take(values.len()).eq(values.iter().map(|value| value.as_bytes()))
    }

    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split_inclusive(|byte| *byte == END).map(|part| &part[..part.len() - 1])
    }
}

impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        self.parts().cmp(other.parts())
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_values_read_and_compare_like_lists() {
        let lists: [&[&str]; 8] =
            [&[], &[""], &["", ""], &["a"], &["a", "z"], &["a\0"], &["ab", ""], &["\u{ff}", "\u{10ffff}"]];
        for left in lists {
            assert_eq!(Vec::from_iter(Labels::new(left).values()), left);
            for right in lists {
                assert_eq!(Labels::new(left).compare(right), left.cmp(right));
                assert_eq!(Labels::new(left).cmp(&Labels::new(right)), left.cmp(right));
                assert_eq!(Labels::new(left).starts_with(right), left.starts_with(right));
            }
        }
    }
}
