//! Recognizes base64 that a tool has wrapped, as in `echo "KEY=$(openssl rand -base64 64)" >> .env`.
//!
//! Because of its padding, the last line looks like an assignment. Every reader would cut the value short, and
//! turn its end into a name, which is then printed.

/// The line widths at which OpenSSL and GNU `base64` wrap their output.
const WIDTHS: [usize; 2] = [64, 76];

/// Whether `line` is the padded end of a value that begins or continues in `previous`.
pub(crate) fn continues(previous: &str, line: &str) -> bool {
    let start = previous.split_once('=').map_or(previous, |(_, value)| value);
    let end = line.trim_end_matches('=');

    let follows_full_line = WIDTHS.contains(&start.len()) && is_base64(start);
    let is_padded = end != line && line.len().is_multiple_of(4);
    // An empty variable such as `API=` may follow a key of 64 hexadecimal digits.
    let is_like_name = line.len() == end.len() + 1 && !end.contains(char::is_lowercase);
    follows_full_line && is_padded && is_base64(end) && !is_like_name
}

fn is_base64(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/'))
}
