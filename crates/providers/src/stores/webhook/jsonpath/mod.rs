//! JSONPath in the dialect of Go's `PaesslerAG/jsonpath`.
//!
//! RFC 9535 and Kubernetes' dialect would select other values: there, `[?(@.active)]` tests for presence
//! instead of truth, and a missing key is an empty result instead of an error.

mod evaluate;
mod parse;

/// The longest path, in bytes.
const LENGTH_LIMIT: usize = 4096;
/// The deepest nesting of expressions.
const DEPTH_LIMIT: usize = 32;
/// The bytes of JSON that one evaluation may scan and copy: eight times the largest response.
const WORK_LIMIT: usize = 128 << 20;

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Error {
    #[error("syntax error at offset {0}")]
    Syntax(usize),
    #[error("unknown key or index")]
    Missing,
    #[error("the path exceeds the limit on length, nesting or work")]
    Limit,
}

enum Expression {
    /// A constant in a JSONPath expression, as JSON text.
    Literal(String),
    Root(Vec<Step>),
    Current(Vec<Step>),
    Compare {
        operands: Box<[Expression; 2]>,
        equal: bool,
    },
}

enum Step {
    /// `.name` or `[key]`. A path with any other step yields a list.
    Child(Expression),
    /// The JSONPath step `[a,b]`, which selects several members or items.
    Union(Vec<Expression>),
    /// The JSONPath step `*`, which selects every member or item.
    Wildcard,
    /// The JSONPath step `..`, which descends to every depth.
    Descendants,
    /// The JSONPath step `[start:end:step]`, which selects a range of items.
    Slice([i32; 3]),
    /// The JSONPath step `[?condition]`, which selects the children that meet a condition.
    Filter(Expression),
}

/// Evaluates `path` on a valid JSON document and returns JSON. Both stay text, which keeps numbers exact.
pub(super) fn get(path: &str, document: &str) -> Result<String, Error> {
    evaluate::evaluate(&parse::parse(path)?, document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_length_nesting_and_work() {
        let padded = |length: usize| format!("{:length$}", "$");
        assert_eq!(get(&padded(LENGTH_LIMIT), "1").unwrap(), "1");
        assert_eq!(get(&padded(LENGTH_LIMIT + 1), "1"), Err(Error::Limit));
        let nested = |depth: usize| format!("{}${}", "(".repeat(depth), ")".repeat(depth));
        assert_eq!(get(&nested(DEPTH_LIMIT - 1), "1").unwrap(), "1");
        assert_eq!(get(&nested(DEPTH_LIMIT), "1"), Err(Error::Limit));
        let document = format!("{}{}", "[".repeat(12), "]".repeat(12));
        assert_eq!(get(&format!("${}", "[0,0,0,0,0,0,0,0,0]".repeat(11)), &document), Err(Error::Limit));
    }
}
