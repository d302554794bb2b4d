//! What the names and descriptions of fields, flags and variables say about Secrets. Pure.

use std::fmt;

use coffer_providers::login::words::is_password;
use serde::Serialize;

/// Words that can follow "secret" in the name of a field that refers to a Secret, as in `secretName`.
const POINTERS: [&str; 7] = ["name", "names", "ref", "refs", "reference", "references", "selector"];

/// Splits camelCase, snake_case, kebab-case or prose into lower-case words.
pub fn split(text: &str) -> Vec<String> {
    let characters: Vec<char> = text.chars().collect();
    let mut words = vec![String::new()];
    for (at, character) in characters.iter().enumerate() {
        let follows_lower = 0 < at && !characters[at - 1].is_uppercase();
        let precedes_lower = characters.get(at + 1).is_some_and(|next| next.is_lowercase());
        if !character.is_alphanumeric() || character.is_uppercase() && (follows_lower || precedes_lower) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut().filter(|_| character.is_alphanumeric()) {
            word.extend(character.to_lowercase());
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Whether the word at `at` means a Kubernetes Secret, unlike in "secret store" or "external secret".
fn is_secret(words: &[String], at: usize) -> bool {
    let word = |at: Option<usize>| at.and_then(|at| words.get(at)).map_or("", String::as_str);
    matches!(word(Some(at)), "secret" | "secrets")
        && !matches!(word(at.checked_sub(1)), "external" | "sealed")
        && !matches!(word(Some(at + 1)), "store" | "stores" | "manager" | "provider" | "engine")
}

pub fn mention_secret(words: &[String]) -> bool {
    (0..words.len()).any(|at| is_secret(words, at))
}

pub fn mention_config_map(words: &[String]) -> bool {
    words.iter().any(|word| word.starts_with("configmap"))
        || words.windows(2).any(|pair| pair[0] == "config" && pair[1].starts_with("map"))
}

/// How likely it is that a string field whose name consists of `words` holds the name of a Secret. Returns `None`
/// if the name does not suggest that.
pub fn of_string(words: &[String]) -> Option<Confidence> {
    let stem = words.iter().rposition(|word| !POINTERS.contains(&word.as_str()))?;
    match words[stem].as_str() {
        _ if is_secret(words, stem) && stem + 1 < words.len() => Some(Confidence::Likely),
        _ if is_secret(words, stem) => Some(Confidence::Possible),
        "credential" | "credentials" | "creds" => Some(Confidence::Possible),
        _ => None,
    }
}

/// Whether a Secret or a namespace can have this name.
pub fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || b"-.".contains(&it))
}

/// The words of `text` that contain a slash, such as `NAMESPACE/NAME`.
pub fn paths(text: &str) -> impl Iterator<Item = &str> {
    let tokens = text.split(|it: char| !it.is_alphanumeric() && !"-_./".contains(it));
    tokens.map(|it| it.trim_matches(['/', '.'])).filter(|it| it.contains('/'))
}

/// How likely it is that the annotation `name`, without its prefix, holds the name of a Secret. An `auth-secret` or
/// a `tls-secret` usually does, whereas a `client-secret` can be a literal value.
pub(crate) fn of_annotation(name: &str) -> Option<Confidence> {
    let words = split(name);
    let has_purpose = matches!(&words[..], [.., purpose, _] if ["auth", "tls", "ssl"].contains(&&**purpose));
    of_string(&words).map(|it| if has_purpose && mention_secret(&words) { Confidence::Likely } else { it })
}

/// Whether the name of a field says that the Secret below it is written.
pub fn mention_output(words: &[String]) -> bool {
    const OUTPUTS: [&str; 8] =
        ["write", "publish", "output", "target", "destination", "generate", "generated", "managed"];
    words.iter().any(|word| OUTPUTS.contains(&word.as_str()))
}

/// Whether a description starts by saying that its field names a Secret.
pub fn describe_a_reference(description: &str) -> bool {
    /// The most words between "name" or "reference" and "secret".
    const REACH: usize = 6;
    let words = split(description.split(". ").flat_map(|it| it.split(".\n")).next().unwrap_or_default());
    let points = |word: &String| {
        POINTERS.contains(&word.as_str())
            || matches!(word.as_str(), "refers" | "selects" | "specifies" | "defines" | "is" | "points")
    };
    (0..words.len()).filter(|at| is_secret(&words, *at)).any(|at| {
        let before = &words[at.saturating_sub(REACH)..at];
        let is_part =
            before.iter().any(|it| matches!(it.as_str(), "key" | "keys" | "namespace" | "in" | "from"));
        !is_part && (at < 3 || before.iter().any(points) || words.get(at + 1).is_some_and(|it| it == "name"))
    })
}

/// How sure trace is that an object refers to a Secret, from least to most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Confidence {
    /// One weak sign suggests it, or the namespace is not stated.
    #[default]
    Possible,
    /// A field's name or description, a permission or a convention says so.
    Likely,
    /// The API or the reference table defines it.
    Certain,
}

impl fmt::Display for Confidence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Possible => "possible",
            Self::Likely => "likely",
            Self::Certain => "certain",
        })
    }
}

/// Whether the last word of a key says that its value is a credential and nothing more.
pub fn names_credential(key: &str) -> bool {
    split(key).last().is_some_and(|word| {
        word.starts_with("pass")
            || is_password(word)
            || ["secret", "token", "key"].iter().any(|it| word.ends_with(it))
    })
}

/// Whether `name`, a field inside a configuration file, suggests a credential. It is stricter than
/// [`names_credential`], because most fields there that end in "key" are none.
pub(crate) fn names_inner_credential(name: &str) -> bool {
    match split(name).as_slice() {
        [.., kind, last] if last == "key" => {
            ["api", "access", "secret", "account", "private", "encryption", "signing", "master", "routing"]
                .contains(&kind.as_str())
        }
        [last] if last == "key" || last == "auth" => last == "auth",
        [.., last] if last == "credentials" => true,
        _ => names_credential(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_rated() {
        for (name, expected) in [
            ("serverTLSSecretName", Some(Confidence::Likely)),
            ("WEBHOOK_SECRET_NAME", Some(Confidence::Likely)),
            ("--ca-secret", Some(Confidence::Possible)),
            ("credentialName", Some(Confidence::Possible)),
            ("secretKey", None),
            ("secretNamespace", None),
            ("externalSecretName", None),
            ("name", None),
        ] {
            assert_eq!(of_string(&split(name)), expected, "{name}");
        }
    }

    #[test]
    fn descriptions_are_read() {
        for (description, expected) in [
            ("The name of the Kubernetes Secret with the password.", true),
            ("Secret containing the certificate", true),
            ("Refers to a Secret in the same namespace", true),
            ("The name of the key in the Secret.", false),
            ("The name of the user. Its password is a Secret.", false),
            ("The name of the cluster.\nSet either name or connectionSecret.", false),
            ("The name of the secret store.", false),
        ] {
            assert_eq!(describe_a_reference(description), expected, "{description}");
        }
    }
}
