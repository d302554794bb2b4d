//! The errors of layers, which are collected and then formatted as one message.

use std::borrow::Cow;

use crate::{Cause, TransformError};

/// Why a value could not be encrypted or decrypted: one message, or one for each provider and key that was tried.
///
/// The messages are stored separately, so that the failures of nested lists print as one flat list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    texts: Vec<Cow<'static, str>>,
    cause: Cause,
}

impl Failure {
    /// Creates a failure with a single message.
    pub fn new(text: impl Into<Cow<'static, str>>) -> Self {
        Self { texts: vec![text.into()], cause: Cause::Other }
    }

    /// Creates the failure of a cipher whose key does not decrypt the value.
    pub(crate) fn wrong_key(text: &'static str) -> Self {
        Self { cause: Cause::WrongKey, ..Self::new(text) }
    }

    /// Creates the failure of a KMS plugin that has not provided a data key.
    pub(crate) fn of_kms(text: impl Into<Cow<'static, str>>) -> Self {
        Self { cause: Cause::Kms, ..Self::new(text) }
    }

    /// Returns the status label for metrics: the code of the first gRPC error that a message contains,
    /// or `unknown-non-grpc`. As upstream, a wrapped gRPC error counts too.
    pub fn code(&self) -> &str {
        const MARK: &str = "rpc error: code = ";
        let coded = self.texts.iter().find_map(|text| Some(&text[text.find(MARK)? + MARK.len()..]));
        coded.and_then(|rest| rest.split(' ').next()).unwrap_or("unknown-non-grpc")
    }

    /// Combines the messages of several failures in order. Returns `None` for an empty list.
    pub fn join(failures: Vec<Self>) -> Option<Self> {
        let cause = failures.iter().map(|failure| failure.cause).max()?;
        let texts: Vec<_> = failures.into_iter().flat_map(|failure| failure.texts).collect();
        Some(Self { texts, cause })
    }
}

impl From<Failure> for TransformError {
    /// Drops repeated messages, and formats several remaining ones as `[a, b]`.
    fn from(failure: Failure) -> Self {
        let mut distinct: Vec<Cow<'static, str>> = Vec::with_capacity(failure.texts.len());
        for text in failure.texts {
            if !distinct.contains(&text) {
                distinct.push(text);
            }
        }
        let message = match distinct.as_slice() {
            [single] => single.clone().into_owned(),
            several => format!("[{}]", several.join(", ")),
        };
        Self { message, cause: failure.cause }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(texts: &[&'static str], expected: &str) {
        let failures = texts.iter().map(|text| Failure::new(*text)).collect();
        let joined = Failure::join(failures).expect("at least one failure");
        assert_eq!(TransformError::from(joined).message, expected);
    }

    #[test]
    fn several_texts_print_as_a_list_without_repetition() {
        check(&["a"], "a");
        check(&["a", "a"], "a");
        check(&["a", "b"], "[a, b]");
        check(&["a", "b", "a", "c"], "[a, b, c]");
        assert_eq!(Failure::join(Vec::new()), None);
    }

    #[test]
    fn the_code_of_a_failed_call_is_found() {
        let code = |text: &'static str| Failure::new(text).code().to_owned();
        assert_eq!(code("no matching prefix found"), "unknown-non-grpc");
        assert_eq!(code("failed to decrypt DEK, error: rpc error: code = NotFound desc = x"), "NotFound");
        assert_eq!(code("rpc error: code = "), "");
    }

    #[test]
    fn a_list_in_a_list_prints_flat() {
        let inner = Failure::join(vec![Failure::new("a"), Failure::new("b")]).expect("two failures");
        let outer = Failure::join(vec![inner, Failure::new("c")]).expect("two failures");
        assert_eq!(TransformError::from(outer).message, "[a, b, c]");
    }
}
