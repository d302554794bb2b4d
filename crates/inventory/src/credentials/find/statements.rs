//! The passwords in statements, command lines and tables, which no sign assigns to a name. Pure.

use std::sync::LazyLock;

use regex::bytes::Regex;

/// In each pattern, the one group that matches is the password.
const PATTERNS: [&str; 7] = [
    // SQL.
    r"(?i:\b(?:password|identified (?:with \w+ )?by))[ \t]+'([^'\n]+)'",
    // PHP's constants and arrays.
    r#"(?i:define\(\s*['"]\w*(?:password|secret|token|key|salt)['"]\s*,|['"]\w*(?:password|secret|token)['"]\s*=>)\s*['"]([^'"\n]+)['"]"#,
    // MySQL's clients.
    r#"\b(?:mysql|mariadb)[\w-]* (?:[^\n]*? )?-p['"]?([^\s'"]+)"#,
    r#"\bcurl (?:[^\n]*? )?(?:-u|--user) ?['"]?[^\s:]+:([^\s'"]+)"#,
    r#" --(?:password|token) ['"]?([^\s'"\\-][^\s'"]*)"#,
    // PostgreSQL's `.pgpass`.
    r"(?mR)^[\w.*/-]+:(?:\d{4,5}|\*):[\w*-]+:[\w.*@-]+:(\S+)$",
    // PgBouncer's list of users.
    r#"(?mR)^"[^"\n]+" "([^"\n]+)"$"#,
];

static STATEMENTS: LazyLock<Vec<Regex>> =
    LazyLock::new(|| PATTERNS.iter().filter_map(|it| Regex::new(&format!("(?-u){it}")).ok()).collect());

/// The passwords in `text`, at most `limit` of each form. They can be variables.
pub(super) fn passwords(text: &[u8], limit: usize) -> impl Iterator<Item = &[u8]> {
    // Most values are one word, and then nothing has to be compiled.
    let may_match = text.contains(&b' ') || 4 <= memchr::memchr_iter(b':', text).count();
    let patterns = may_match.then(|| STATEMENTS.iter()).into_iter().flatten();
    let matches = patterns.flat_map(move |pattern| pattern.captures_iter(text).take(limit));
    matches.filter_map(|found| Some(found.get(1)?.as_bytes()))
}
