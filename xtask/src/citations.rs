//! `cargo xtask check-docs`: every test that a Markdown page cites exists.
//!
//! A citation is a code span that holds one snake_case name of at least [`MIN_WORDS`] words, with or without a
//! module path. Metrics and fields look the same, so any name that the sources use outside comments is accepted.

use std::collections::HashSet;

use crate::files;

const MIN_WORDS: usize = 4;

/// Metric names are composed at run time, or cited because Coffer lacks them.
const METRIC_ENDINGS: [&str; 5] = ["_total", "_seconds", "_bytes", "_count", "_info"];

/// Fails with each page and name that cites a missing test.
pub(crate) fn check() -> anyhow::Result<()> {
    let mut known = HashSet::new();
    for file in files::with_extension("rs")? {
        known.extend(names(&std::fs::read_to_string(file)?).map(str::to_owned));
    }
    let mut missing = Vec::new();
    for page in files::with_extension("md")? {
        let text = std::fs::read_to_string(&page)?;
        let unknown = citations(&text).filter(|name| !known.contains(*name));
        missing.extend(unknown.map(|name| format!("{}: {name}", page.display())));
    }
    anyhow::ensure!(missing.is_empty(), "these cited tests do not exist:\n{}", missing.join("\n"));
    Ok(())
}

fn names(source: &str) -> impl Iterator<Item = &str> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split(|c| !is_snake_case(c))).filter(|word| word.contains('_'))
}

fn citations(page: &str) -> impl Iterator<Item = &str> {
    let spans = page.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    spans.filter_map(|span| span.rsplit("::").next()).filter(|name| {
        name.chars().all(is_snake_case)
            && MIN_WORDS <= name.split('_').count()
            && !name.split('_').any(str::is_empty)
            && !METRIC_ENDINGS.iter().any(|ending| name.ends_with(ending))
    })
}

fn is_snake_case(c: char) -> bool {
    matches!(c, 'a'..='z' | '0'..='9' | '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_names_in_code_spans_are_citations() {
        let page = "`a_b_c_d` e_f_g_h `kv::i_j_k_l`\n`a_b` `A_B_C_D` `a_b_c_total` `a_b_c_d.rs` `_a_b_c`";
        assert_eq!(Vec::from_iter(citations(page)), ["a_b_c_d", "i_j_k_l"]);
    }

    #[test]
    fn a_comment_does_not_define_a_test() {
        assert_eq!(Vec::from_iter(names("  // was old_name\nfn new_name() {}")), ["new_name"]);
    }
}
