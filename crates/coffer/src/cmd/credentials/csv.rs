//! The credentials as CSV, in which no cell can become a formula. Pure.

use coffer_trace::Credential;
use coffer_types::terminal::printable;
use serde_json::{Value as Json, json};

use super::output::location;

/// Each column, with the path of its field in the JSON document.
const COLUMNS: [(&str, &str); 18] = [
    ("state", "/state"),
    ("namespace", "/namespace"),
    ("secret", "/secret"),
    ("key", "/key"),
    ("line", "/line"),
    ("position", "/position"),
    ("kind", "/kind"),
    ("source", "/source"),
    ("since", "/age/time"),
    ("ageBasis", "/age/basis"),
    ("expires", "/expiry/time"),
    ("expiryBasis", "/expiry/basis"),
    ("rotation", "/rotation"),
    ("nextRotation", "/nextRotation"),
    ("workloads", "/workloads"),
    ("copies", "/copies"),
    ("cause", "/cause"),
    ("next", "/next"),
];

/// Formats a header and a row for each credential, as RFC 4180 specifies.
pub(super) fn render(credentials: &[Credential]) -> String {
    let row = |credential: &Credential| {
        let mut fields = json!(credential);
        fields["workloads"] = credential.workloads.join(" ").into();
        fields["copies"] = Vec::from_iter(credential.copies.iter().map(location)).join(" ").into();
        COLUMNS.map(|(_, path)| match fields.pointer(path) {
            Some(Json::String(text)) => cell(text),
            Some(Json::Number(number)) => number.to_string(),
            _ => String::new(),
        })
    };
    let header = COLUMNS.map(|(name, _)| name.to_owned());
    [header].into_iter().chain(credentials.iter().map(row)).map(|cells| cells.join(",") + "\r\n").collect()
}

/// Quotes `text`, with an apostrophe before anything that would start a formula. A spreadsheet that expects another
/// separator ignores the quotes, so that also applies after each possible separator.
fn cell(text: &str) -> String {
    let guarded = |part: &str| {
        let is_formula =
            part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
        format!("{}{}", if is_formula { "'" } else { "" }, part.replace('"', "\"\""))
    };
    format!("\"{}\"", String::from_iter(printable(text).split_inclusive([',', ';']).map(guarded)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_starts_a_formula() {
        for (text, expected) in [
            ("db-password", r#""db-password""#),
            ("-2+3", r#""'-2+3""#),
            ("\t=A1", r#""' =A1""#),
            ("a;=A1,@b", r#""a;'=A1,'@b""#),
            ("a\r\n+1", r#""a  +1""#),
            ("a;\"=1\"", r#""a;'""=1""""#),
        ] {
            assert_eq!(cell(text), expected);
        }
    }
}
