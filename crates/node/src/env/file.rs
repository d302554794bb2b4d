//! Env files for `fileKeyRef`: lines of `NAME='value'`.

/// The first value of `key`; `None` if it is absent or empty.
pub(crate) fn value<'a>(mut text: &'a str, key: &str) -> Result<Option<&'a str>, &'static str> {
    let line = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
    loop {
        text = text.trim_start();
        if text.is_empty() {
            return Ok(None);
        }
        if text.starts_with('#') {
            text = line(text).1;
            continue;
        }
        let (name, _) = line(text).0.split_once('=').ok_or("missing '='")?;
        if name.is_empty() || name.ends_with([' ', '\t']) {
            return Err("a name must come directly before '='");
        }
        let rest = &text[name.len() + 1..];
        let (value, rest) = match rest.strip_prefix('\'') {
            Some(quoted) => {
                let (value, rest) = quoted.split_once('\'').ok_or("unclosed single quote")?;
                if line(rest).0.trim().chars().next().is_some_and(|first| first != '#') {
                    return Err("unexpected content after closing quote");
                }
                (value, rest)
            }
            None if rest.chars().next().is_none_or(char::is_whitespace) => ("", rest),
            None => return Err("value must be enclosed in single quotes"),
        };
        if name == key {
            return Ok((!value.is_empty()).then_some(value));
        }
        text = line(rest).1;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn env_files_follow_the_kubelets_grammar() {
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
