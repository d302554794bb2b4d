//! Estimates of sizes and costs, as ranges that saturate.

use super::types::Type;
use super::value::Value;

/// The CEL cost of reading one character of a string.
pub(crate) const STRING_TRAVERSAL: f64 = 0.1;
/// The CEL cost factor for each character of a regular expression that is matched.
pub(crate) const REGEX_LENGTH: f64 = 0.25;
/// The cost of creating a list.
pub(crate) const LIST_CREATE: u64 = 10;
/// The cost of creating a map.
pub(crate) const MAP_CREATE: u64 = 30;
/// The cost of creating an object.
pub(crate) const STRUCT_CREATE: u64 = 40;

/// The inclusive bounds of an estimated size or cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The lower bound.
    pub min: u64,
    /// The upper bound.
    pub max: u64,
}

impl Range {
    /// The range of a quantity about which nothing is known.
    pub const UNKNOWN: Range = Range { min: 0, max: u64::MAX };

    /// From `min` to `max`.
    pub const fn new(min: u64, max: u64) -> Self {
        Self { min, max }
    }

    /// Creates a range that contains only `number`.
    pub const fn fixed(number: u64) -> Self {
        Self { min: number, max: number }
    }

    /// Adds the bounds, saturating on overflow.
    #[must_use]
    pub fn plus(self, other: Range) -> Range {
        Range { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    /// Multiplies the bounds, saturating on overflow.
    #[must_use]
    pub fn times(self, other: Range) -> Range {
        Range { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    /// Multiplies both bounds by `factor`, rounding up.
    #[must_use]
    pub(crate) fn times_factor(self, factor: f64) -> Range {
        Range { min: multiply_by(self.min, factor), max: multiply_by(self.max, factor) }
    }

    /// Returns the smallest range that contains both ranges.
    #[must_use]
    pub fn union(self, other: Range) -> Range {
        Range { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

/// Multiplies `number` by `factor`, rounding up and saturating on overflow.
pub(crate) fn multiply_by(number: u64, factor: f64) -> u64 {
    let product = (number as f64 * factor).ceil();
    if product >= 18_446_744_073_709_551_616.0 { u64::MAX } else { product as u64 }
}

/// What a call may cost and how large its result may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallEstimate {
    /// The cost without that of the arguments.
    pub cost: Range,
    /// The size of the result, if it can be estimated.
    pub result_size: Option<Range>,
}

impl CallEstimate {
    /// Creates an estimate whose result size is unknown.
    pub fn of(cost: Range) -> Self {
        Self { cost, result_size: None }
    }

    /// Creates an estimate whose result has the given `size`.
    pub fn sized(cost: Range, size: Range) -> Self {
        Self { cost, result_size: Some(size) }
    }
}

/// What the cost estimator knows about one argument of a call.
#[derive(Clone)]
pub struct CostNode<'a> {
    /// The path to the value: a variable, followed by field names, `@items`, `@keys`, `@values` or `@indices`.
    pub path: Option<Vec<String>>,
    /// The type that the checker found.
    pub declared: Type,
    /// The size, if the estimator has already determined it.
    pub computed_size: Option<Range>,
    /// The value, if this is a literal.
    pub literal: Option<&'a Value<'static>>,
}

/// Supplies the sizes that a schema declares.
pub trait SizeEstimator {
    /// Returns the size of the value at `path`, if it is known.
    fn size(&self, path: &[String], declared: &Type) -> Option<Range>;
}

/// A size estimator that knows no sizes.
pub struct UnknownSizes;

impl SizeEstimator for UnknownSizes {
    fn size(&self, _: &[String], _: &Type) -> Option<Range> {
        None
    }
}

/// A call whose cost is estimated.
pub struct CallSite<'a> {
    /// The ID of the overload that is called, such as `add_string`.
    pub overload: &'a str,
    /// The receiver of a method call.
    pub target: Option<&'a CostNode<'a>>,
    /// The arguments in parentheses.
    pub arguments: &'a [CostNode<'a>],
    pub(crate) sizes: &'a dyn SizeEstimator,
}

impl CallSite<'_> {
    /// The size of `node`, or [`Range::UNKNOWN`].
    pub fn size(&self, node: &CostNode<'_>) -> Range {
        node.computed_size
            .or_else(|| self.sizes.size(node.path.as_deref().unwrap_or_default(), &node.declared))
            .unwrap_or(Range::UNKNOWN)
    }

    /// Describes an element of the list `node`. For another generic type, its first type parameter is used.
    pub fn element<'b>(&self, node: &CostNode<'b>) -> Option<CostNode<'b>> {
        let declared = (*node.declared.parameters().first()?).clone();
        let path = node.path.as_ref().map(|path| {
            let mut path = path.clone();
            path.push("@items".to_owned());
            path
        });
        Some(CostNode { path, declared, computed_size: None, literal: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_saturate() {
        let large = Range::fixed(u64::MAX);
        assert_eq!(large.plus(Range::fixed(1)), large);
        assert_eq!(large.times(Range::fixed(2)), large);
        assert_eq!(large.times_factor(2.0), large);
        assert_eq!(Range::new(1, 5).times_factor(STRING_TRAVERSAL), Range::new(1, 1));
        assert_eq!(Range::new(2, 3).union(Range::new(1, 2)), Range::new(1, 3));
    }
}
