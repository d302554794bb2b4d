//! Finds an import cycle among the top-level modules of a crate, or among the children of one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use crate::arrows::{code, rust_files};

type Imports = BTreeMap<String, BTreeSet<String>>;

/// Describes the shortest cycle among all top-level modules of the crate in `source`, if there is one.
pub(crate) fn anywhere(source: &Path) -> anyhow::Result<Option<String>> {
    let imports = top_level_imports(source)?;
    let cycle = imports.keys().filter_map(|module| shortest_cycle(&imports, module)).min_by_key(Vec::len);
    Ok(cycle.map(|cycle| format!("{} has the import cycle {}", source.display(), cycle.join(" -> "))))
}

fn top_level_imports(source: &Path) -> anyhow::Result<Imports> {
    let mut imports = Imports::new();
    for file in rust_files(source)? {
        let top = file.strip_prefix(source)?.iter().next().unwrap_or_default().to_string_lossy();
        let text = std::fs::read_to_string(&file)?;
        let used = imports.entry(top.trim_end_matches(".rs").to_owned()).or_default();
        used.extend(named_modules(code(&text), "crate::", "lib"));
    }
    Ok(imports)
}

/// Describes the shortest cycle among the children of the top-level module `folder`, if there is one.
pub(crate) fn within(source: &Path, folder: &str) -> anyhow::Result<Option<String>> {
    let (root, mut imports) = (source.join(folder), Imports::new());
    for file in rust_files(&root)? {
        let (path, text) = (file.strip_prefix(&root)?, std::fs::read_to_string(&file)?);
        let child = path.iter().next().unwrap_or_default().to_string_lossy();
        let depth = path.iter().count() - usize::from(path.ends_with("mod.rs"));
        let used = imports.entry(child.trim_end_matches(".rs").to_owned()).or_default();
        if 0 < depth {
            for prefix in ["super::".repeat(depth), format!("crate::{folder}::")] {
                used.extend(named_modules(code(&text), &prefix, "mod"));
            }
        }
    }
    let cycle = imports.keys().filter_map(|child| shortest_cycle(&imports, child)).min_by_key(Vec::len);
    Ok(cycle.map(|cycle| format!("{} has the import cycle {}", root.display(), cycle.join(" -> "))))
}

/// The names that follow `prefix`, also in braces. A type or constant counts as the module `root`.
pub(crate) fn named_modules(code: &str, prefix: &str, root: &str) -> BTreeSet<String> {
    let code: String = code.lines().flat_map(|line| line.split("//").next()).collect();
    let mut names = BTreeSet::new();
    for rest in code.split(prefix).skip(1) {
        let paths = rest.strip_prefix('{').map_or_else(
            || vec![rest],
            |group| group.split(';').next().unwrap_or_default().split(',').collect(),
        );
        for path in paths {
            let name: String = path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            names.insert(if name.starts_with(char::is_uppercase) { root.to_owned() } else { name });
        }
    }
    names
}

fn shortest_cycle<'a>(imports: &'a Imports, module: &'a str) -> Option<Vec<&'a str>> {
    let (mut paths, mut seen) = (VecDeque::from([vec![module]]), BTreeSet::new());
    while let Some(path) = paths.pop_front() {
        let last = *path.last()?;
        // The root declares every module.
        let used: Vec<&String> = match last {
            "lib" | "mod" => imports.keys().collect(),
            _ => imports.get(last).into_iter().flatten().collect(),
        };
        for next in used.into_iter().filter(|next| *next != last && seen.insert(*next)) {
            let longer = [&path[..], &[next]].concat();
            if next == module {
                return Some(longer);
            }
            paths.push_back(longer);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_among_the_children_of_a_module_is_found() {
        for (file, text, expected) in [
            ("decide.rs", "use super::ledger::Receipt; use crate::act::Other;", None),
            ("decide.rs", "use super::{ledger, act};", Some("act -> decide -> act")),
            ("decide.rs", "fn f(_: crate::push::act::Actor) {}", Some("act -> decide -> act")),
            ("decide.rs", "use super::Controller;", Some("decide -> mod -> decide")),
            ("decide/mod.rs", "use super::act::Actor;", Some("act -> decide -> act")),
            ("decide/rule.rs", "use super::act::Own;", None),
            ("decide/rule.rs", "use super::super::act::Actor;", Some("act -> decide -> act")),
        ] {
            let source = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(source.path().join("push/decide")).unwrap();
            for (file, text) in [("mod.rs", "mod act;"), ("act.rs", "use super::decide::Step;"), (file, text)]
            {
                std::fs::write(source.path().join("push").join(file), text).unwrap();
            }
            let found = within(source.path(), "push").unwrap();
            assert_eq!(found.as_deref().and_then(|text| text.split("cycle ").nth(1)), expected, "{text}");
        }
    }

    #[test]
    fn a_cycle_is_found_through_any_form_of_import() {
        for (view, expected) in [
            ("use crate::wire;\n// crate::store is only mentioned", None),
            ("use crate::store::Key;", Some("shared -> view -> store -> shared")),
            ("use crate::{wire,\n    store};", Some("shared -> view -> store -> shared")),
            ("struct View(crate::Options);", Some("view -> lib -> view")),
        ] {
            let source = tempfile::tempdir().unwrap();
            std::fs::create_dir(source.path().join("store")).unwrap();
            for (file, text) in [
                ("shared.rs", "use crate::view::View;"),
                ("view.rs", view),
                ("store/controller.rs", "use crate::shared::Shared;"),
            ] {
                std::fs::write(source.path().join(file), text).unwrap();
            }
            let found = anywhere(source.path()).unwrap();
            assert_eq!(found.as_deref().and_then(|text| text.split("cycle ").nth(1)), expected, "{view}");
        }
    }
}
