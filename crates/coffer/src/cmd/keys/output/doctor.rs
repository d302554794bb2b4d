//! The output of `coffer keys doctor`.

use coffer_keys::rotation::doctor::{Check, Diagnosis, Outcome, Subject};
use coffer_types::terminal::{Paint, escaped};

use super::by_output;
use crate::exit::Failure;
use crate::flags::Global;
use crate::print;

/// Prints one line for each check, and its fix below it. `-o name` lists the checks that did not pass.
pub(crate) fn diagnosis(global: &Global, diagnosis: &Diagnosis) -> Result<(), Failure> {
    let paint = print::paint(global.color);
    let paired = diagnosis.checks.iter().any(|check| check.site.is_some());

    let mut sections = Vec::new();
    let mut names = String::new();
    for checks in diagnosis.checks.chunk_by(|one, other| one.site == other.site) {
        let site = checks[0].site.map_or("Pair".to_owned(), |role| format!("{role:?}"));
        let (mut text, prefix) = match paired {
            true => (paint.bold(&site) + "\n", format!("{site}/")),
            false => Default::default(),
        };
        for check in checks {
            text += &lines(check, paint);
            if check.outcome != Outcome::Passed {
                names += &format!("{prefix}{}\n", subject(check));
            }
        }
        sections.push(text);
    }

    by_output(global, diagnosis, &sections.join("\n"), &names)
}

fn lines(check: &Check, paint: Paint) -> String {
    let outcome = format!("{:7}", format!("{:?}", check.outcome));
    let outcome = match check.outcome {
        Outcome::Passed => paint.green(&outcome),
        Outcome::Failed => paint.red(&outcome),
        _ => paint.bold(&outcome),
    };
    let fix = check.fix.as_ref().map(|fix| format!("{:24}fix: {}\n", "", escaped(fix)));
    format!("{outcome}  {:13}  {}\n{}", subject(check), escaped(&check.message), fix.unwrap_or_default())
}

fn subject(check: &Check) -> String {
    match check.subject {
        Subject::Crds => "CRDs".to_owned(),
        Subject::Kms => "KMS".to_owned(),
        other => format!("{other:?}"),
    }
}
