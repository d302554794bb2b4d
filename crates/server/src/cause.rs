//! Chooses the part of a failure's `Status` that is safe to log.

use coffer_types::Status;

/// The limit on a logged message. A message can quote a part of the request, such as its path, so a client could
/// otherwise fill the log.
const MAX_CHARACTERS: usize = 500;

/// Returns the internal cause of a failure if there is one, and otherwise the message for the client, truncated.
///
/// The message ends at a webhook's name, because a webhook's own text may quote the Secret that it was sent.
pub(crate) fn for_log(status: &Status) -> &str {
    if let Some(internal) = &status.internal {
        return internal;
    }

    let message = status.message.as_str();
    let webhook_text_start =
        message.find("webhook ").and_then(|start| Some(start + message[start..].find(": ")?));
    let own = &message[..webhook_text_start.unwrap_or(message.len())];
    own.char_indices().nth(MAX_CHARACTERS).map_or(own, |(end, _)| &own[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_a_cause_without_the_text_of_a_webhook() {
        let longest = "é".repeat(MAX_CHARACTERS);
        for (status, expected) in [
            (Status::plain("etcdserver: request timed out"), "etcdserver: request timed out"),
            (Status::plain("hidden").with_internal("no key"), "no key"),
            (
                Status::plain("admission webhook \"a\" denied the request: hunter2"),
                "admission webhook \"a\" denied the request",
            ),
            (
                Status::internal("conversion webhook for a failed: hunter2"),
                "Internal error occurred: conversion webhook for a failed",
            ),
            (Status::plain(&longest), &longest),
            (Status::plain(format!("{longest}é")), &longest),
        ] {
            assert_eq!(for_log(&status), expected);
        }
    }
}
