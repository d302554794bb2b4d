//! Follows a path through a document.

use super::path::{self, Rest};
use super::query::{Query, is_like};
use super::{Budget, Limited, WRITE, modifiers, scan};
use crate::json;

/// Returns the raw JSON that the gjson `path` selects in `json`, or "" if there is none.
pub(super) fn get(budget: Budget<'_>, json: &str, path: &str) -> Limited {
    let nested = budget.enter(json.len() + path.len())?;
    let mut path = path;
    if let Some((modifier, after)) = modifiers::find(path) {
        let (argument, after) = modifiers::argument(after);
        return resume(nested, &modifier(nested, json, argument)?, after);
    } else if let Some((value, after)) = literal(path) {
        return resume(nested, value, after);
    } else if 1 < path.len() && scan::is_container(path) {
        match path::selectors(path) {
            Some((selectors, after)) if path::step(after).0.is_empty() => {
                return resume(nested, &multipath(nested, json, path.starts_with('{'), &selectors)?, after);
            }
            // gjson drops a malformed multipath and continues after it.
            malformed => path = malformed.unwrap_or_default().1,
        }
    }

    let mut search = Search::default();
    match path.strip_prefix("..") {
        Some(path) => search.array(nested, json, path)?,
        None => search.inside(budget, json.trim_start_matches(|c| c != '{' && c != '['), path)?,
    };
    budget.spend(search.found.len())?;
    match search.pipe {
        Some(path) => get(nested, &search.found, path),
        None => Ok(search.found),
    }
}

/// Applies the rest of the path to a computed value.
fn resume(budget: Budget<'_>, json: &str, after: &str) -> Limited {
    budget.spend(WRITE * json.len())?;
    match after.strip_prefix(['.', '|']) {
        Some(path) => get(budget, json, path),
        None => Ok(scan::first(json).to_owned()),
    }
}

fn literal(path: &str) -> Option<(&str, &str)> {
    let text = path.strip_prefix('!')?;
    if text.starts_with(|c| "{[\"+-0123456789".contains(c)) {
        return Some(text.split_at(scan::group_length(text.as_bytes())));
    }
    Some(path::step(text))
        .filter(|(word, _)| ["true", "false", "null", "nan", "inf"].contains(&&*word.to_ascii_lowercase()))
}

fn multipath(budget: Budget<'_>, json: &str, is_object: bool, selectors: &[(&str, &str)]) -> Limited {
    let mut list = String::new();
    for (name, path) in selectors {
        let key = match *name {
            _ if !is_object => String::new(),
            "" => scan::quote(path::implied_key(path)),
            quoted if quoted.starts_with('"') && json::string(quoted).is_some() => quoted.to_owned(),
            bare => scan::quote(bare),
        };
        budget.push(&mut list, &key, &get(budget, json, path)?)?;
    }
    Ok(if is_object { format!("{{{list}}}") } else { format!("[{list}]") })
}

/// The evaluation of a gjson path up to its next `|`. Its methods return whether the search is over.
#[derive(Default)]
struct Search<'p> {
    found: String,
    /// The path after the pipe, once the search has reached it. That path then runs even if nothing was found.
    pipe: Option<&'p str>,
}

impl<'p> Search<'p> {
    fn inside(&mut self, budget: Budget<'_>, raw: &str, path: &'p str) -> Limited<bool> {
        let budget = budget.enter(raw.len() + path.len())?;
        match raw.split_at_checked(1) {
            Some(("{", members)) => self.object(budget, members, path),
            Some(("[", items)) => self.array(budget, items, path),
            _ => Ok(false),
        }
    }

    fn reach(&mut self, rest: Rest<'p>) -> Rest<'p> {
        if let Rest::Pipe(path) = rest {
            self.pipe = Some(path);
        }
        rest
    }

    fn select(&mut self, budget: Budget<'_>, value: &str, rest: Rest<'p>) -> Limited<bool> {
        if let Rest::Dot(path) = rest {
            return self.inside(budget, value, path);
        }
        value.clone_into(&mut self.found);
        Ok(true)
    }

    fn object(&mut self, budget: Budget<'_>, members: &str, path: &'p str) -> Limited<bool> {
        let (name, wild, rest) = path::name(path);
        self.reach(rest);
        for (key, value) in scan::members(members) {
            let key = scan::display(key);
            let matches = if wild { is_like(budget, &key, &name)? } else { key == name };
            if matches && self.select(budget, value, rest)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn array(&mut self, budget: Budget<'_>, items: &str, path: &'p str) -> Limited<bool> {
        if path.starts_with("#(") || path.starts_with("#[") {
            return self.query(budget, items, path);
        }
        let (step, after) = path::step(path);
        let rest = self.reach(if step.contains('#') { Rest::literal(after) } else { Rest::new(after) });
        self.found = match (step, rest) {
            ("#", Rest::Dot(path)) => {
                let path = self.before_pipe(path);
                let mut list = String::new();
                scan::items(items)
                    .try_for_each(|item| budget.push(&mut list, "", &get(budget, item, path)?))?;
                format!("[{list}]")
            }
            ("#", _) => scan::items(items).count().to_string(),
            _ => {
                let index = step.parse().ok().filter(|_| !step.starts_with('+'));
                let item = index.and_then(|index| scan::items(items).nth(index));
                return item.map_or(Ok(false), |item| self.select(budget, item, rest));
            }
        };
        Ok(true)
    }

    fn query(&mut self, budget: Budget<'_>, items: &str, path: &'p str) -> Limited<bool> {
        let (query, after) = Query::parse(path).unwrap_or_default();
        let rest = self.reach(Rest::literal(path::step(after).1));
        let all = after.starts_with('#');
        let mut list = String::new();

        for item in scan::items(items) {
            budget.spend(after.len())?;
            if !query.accepts(budget, item)? {
                continue;
            }
            let value =
                if let Rest::Dot(path) = rest { &get(budget, item, self.before_pipe(path))? } else { item };
            if !all {
                return self.select(budget, value, Rest::End);
            }
            budget.push(&mut list, "", value)?;
        }
        if all && self.found.is_empty() {
            self.found = format!("[{list}]");
        }
        Ok(false)
    }

    fn before_pipe(&mut self, path: &'p str) -> &'p str {
        let (before, after) = path.split_at(path::pipe_offset(path).unwrap_or(path.len()));
        self.reach(Rest::literal(after));
        before
    }
}
