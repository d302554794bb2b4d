//! Keys, times and commands in messages.

use coffer_types::terminal::quote;
use coffer_types::time::{Timestamp, rfc3339};

/// A list of key names for a message, such as `key a` or `keys a, b`.
pub fn keys<T: std::borrow::Borrow<str>>(names: &[T]) -> String {
    format!("{} {}", if names.len() == 1 { "key" } else { "keys" }, names.join(", "))
}

/// Formats a duration in the largest unit of which it has at least two, such as `90 s` or `3 h`.
pub fn span(seconds: i64) -> String {
    match seconds {
        ..120 => format!("{} s", seconds.max(0)),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Formats Unix seconds in RFC 3339.
pub fn time(second: i64) -> String {
    Timestamp::from_second(second).map(rfc3339).unwrap_or_default()
}

/// A command line for `namespace`, or for all if that is empty. Everything but `program` is quoted for a shell.
pub fn command(
    program: &'static str,
    connection_flags: &[String],
    namespace: &str,
    arguments: &[&str],
) -> String {
    let scope: &[&str] = if namespace.is_empty() { &["-A"] } else { &["-n", namespace] };
    let words = connection_flags.iter().map(String::as_str).chain(scope.iter().chain(arguments).copied());
    words.fold(program.to_owned(), |line, word| line + " " + &quote(word))
}
