//! `@pretty` and `@ugly`.

use super::modifiers::{flag, option};
use super::scan::{self, Kind};
use super::{Budget, Limited, WRITE};

pub(super) fn compact(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some(character) = rest.chars().next() {
        let token;
        (token, rest) = rest.split_at(if character == '"' {
            scan::enclosed_length(rest.as_bytes())
        } else {
            character.len_utf8()
        });
        out.push_str(if character <= ' ' { "" } else { token });
    }
    out
}

pub(super) fn indent(budget: Budget<'_>, mut json: &str, argument: &str) -> Limited {
    let spaces = |name| {
        option(argument, name)
            .map(|raw| scan::display(raw).matches([' ', '\t', '\r', '\n']).collect::<String>())
    };
    let prefix = spaces("prefix").unwrap_or_default();
    let mut printer = Printer {
        out: prefix.clone(),
        line_start: 0,
        indent: spaces("indent").unwrap_or_else(|| "  ".to_owned()),
        width: option(argument, "width").map_or(80, |raw| scan::number(&scan::display(raw)) as usize),
        sorted: flag(argument, "sortKeys"),
    };
    printer.value(budget, scan::next(&mut json, None).unwrap_or_default(), &prefix)?;
    Ok(if printer.out.is_empty() { printer.out } else { printer.out + "\n" })
}

struct Printer {
    out: String,
    line_start: usize,
    indent: String,
    width: usize,
    sorted: bool,
}

impl Printer {
    fn value(&mut self, budget: Budget<'_>, raw: &str, margin: &str) -> Limited<()> {
        let budget = budget.enter(raw.len() + 2 * WRITE * margin.len())?;
        let room = self.width.saturating_sub(self.out.len() - self.line_start);
        if let Some(line) =
            one_line(budget, raw)?.filter(|line| !scan::is_container(raw) || line.len().max(4) <= room)
        {
            self.out.push_str(&line);
            return Ok(());
        }

        let is_object = scan::kind(raw) == Kind::Object;
        let mut children = scan::children(budget, raw)?;
        if self.sorted && is_object {
            children.sort_by_cached_key(|(key, value)| (scan::display(key), *value));
        }

        let inner = [margin, &self.indent].concat();
        self.out.push_str(&raw[..1]);
        for (index, (key, value)) in children.iter().enumerate() {
            self.out.push_str(if index == 0 { "" } else { "," });
            // gjson counts the line break as a column, except after an array's comma.
            self.line_start = self.out.len() + usize::from(index != 0 && !is_object);
            self.out.extend(["\n", &inner, key, if is_object { ": " } else { "" }]);
            self.value(budget, value, &inner)?;
        }
        if !children.is_empty() {
            self.out.extend(["\n", margin]);
        }
        self.out.push(if is_object { '}' } else { ']' });
        Ok(())
    }
}

/// The value on one line, unless it contains an object.
fn one_line(budget: Budget<'_>, raw: &str) -> Limited<Option<String>> {
    let budget = budget.enter(raw.len())?;
    match scan::kind(raw) {
        Kind::Object => Ok(None),
        Kind::Array => {
            let items: Option<Vec<_>> =
                scan::items(&raw[1..]).map(|item| one_line(budget, item)).collect::<Limited<_>>()?;
            Ok(items.map(|items| format!("[{}]", items.join(", "))))
        }
        _ => Ok(Some(raw.to_owned())),
    }
}
