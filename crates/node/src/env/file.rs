//! Env files for `fileKeyRef`: lines of `NAME='value'`.

/// Why an env file cannot be parsed. No message quotes the file, which may contain credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyntaxError {
    #[error("it is not UTF-8")]
    NotUtf8,
    #[error("missing '='")]
    MissingEquals,
    #[error("a name must come directly before '='")]
    InvalidName,
    #[error("value must be enclosed in single quotes")]
    Unquoted,
    #[error("unclosed single quote")]
    UnclosedQuote,
    #[error("unexpected content after closing quote")]
    TrailingContent,
}

/// Returns the first value of `key` in an env file, or `None` if it is absent or empty.
/// The lines after that value are not parsed.
pub(crate) fn value<'a>(mut text: &'a str, key: &str) -> Result<Option<&'a str>, SyntaxError> {
    loop {
        text = text.trim_start();
        if text.is_empty() {
            return Ok(None);
        }
        if text.starts_with('#') {
            text = after_first_line(text);
            continue;
        }

        let (name, _) = first_line(text).split_once('=').ok_or(SyntaxError::MissingEquals)?;
        if name.is_empty() || name.ends_with([' ', '\t']) {
            return Err(SyntaxError::InvalidName);
        }

        let (value, rest) = split_value(&text[name.len() + 1..])?;
        if name == key {
            return Ok((!value.is_empty()).then_some(value));
        }
        text = after_first_line(rest);
    }
}

/// Splits the text after an `=` into the value, which may span lines, and what follows it.
fn split_value(text: &str) -> Result<(&str, &str), SyntaxError> {
    let Some(quoted) = text.strip_prefix('\'') else {
        let is_empty = text.chars().next().is_none_or(char::is_whitespace);
        return if is_empty { Ok(("", text)) } else { Err(SyntaxError::Unquoted) };
    };

    let (value, rest) = quoted.split_once('\'').ok_or(SyntaxError::UnclosedQuote)?;
    let trailing = first_line(rest).trim();
    if !trailing.is_empty() && !trailing.starts_with('#') {
        return Err(SyntaxError::TrailingContent);
    }
    Ok((value, rest))
}

fn first_line(text: &str) -> &str {
    text.split_once('\n').map_or(text, |(line, _)| line)
}

fn after_first_line(text: &str) -> &str {
    text.split_once('\n').map_or("", |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    #[test]
    fn env_files_follow_the_kubelets_grammar() {
        // The result is `None` for a syntax error, and `Some(None)` if K has no value.
        for (text, expected) in [
            ("# c\r\n A='x' # c\r\nK='a\nb'\nK='c'\nbroken", Some(Some("a\nb"))),
            ("A='\nK='\n", Some(None)),
            ("K= 'a'", Some(None)),
            ("K=a", None),
            ("K ='a'", None),
            ("K='a' b", None),
            ("K='a", None),
        ] {
            assert_eq!(super::value(text, "K").ok(), expected, "{text}");
        }
    }
}
