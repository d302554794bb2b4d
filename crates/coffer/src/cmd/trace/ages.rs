//! `coffer trace --older-than`.

use std::time::Duration;

use coffer_inventory::secret::lifetimes::Basis;
use coffer_inventory::text::span;
use coffer_trace::{Age, ListedSecret, Listing};
use coffer_types::terminal::{columns, count, printable};
use coffer_types::time::Timestamp;
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::flags::Output;
use crate::print::{document, put};

/// The type of the Secrets in which Helm records its releases. Nobody rotates those, so they are left out.
const HELM_RELEASE: &str = "helm.sh/release.v1";

#[derive(Serialize)]
struct Report<'a> {
    summary: String,
    secrets: Vec<OldSecret<'a>>,
}

#[derive(Serialize)]
struct OldSecret<'a> {
    namespace: &'a str,
    name: &'a str,
    created: &'a str,
    age: Option<&'a Age>,
    /// False if only the Secret is that old, and a later write may have changed its value.
    certain: bool,
}

/// Prints the Secrets whose values are older than `limit`. Exits with 1 if there is one, and with 4 if there may be.
pub(super) fn report(
    listing: &Listing,
    limit: Duration,
    now: Timestamp,
    output: Output,
) -> Result<Exit, Failure> {
    let is_old = |time: &str| seconds_since(time, now).is_some_and(|age| limit.as_secs().cast_signed() < age);
    let examined = listing.secrets.iter().filter(|it| it.exists && it.secret_type != HELM_RELEASE);

    // Collect the Secrets that are or may be too old. Of the others, count those without an exact age (`undated`), and
    // those dated only by a version in the store, which may have left some fields unchanged (`versioned`).
    let mut secrets = Vec::new();
    let mut undated = 0;
    let mut versioned = 0;
    for row @ ListedSecret { created, age, .. } in examined.clone() {
        // An age can be only a lower bound. The Secret is then possibly older if it was created long enough ago.
        let certain = age.as_ref().is_some_and(|it| is_old(&it.since));
        let is_dated = age.as_ref().is_some_and(|it| it.basis != Basis::AtLeast);
        if certain || !is_dated && is_old(created) {
            secrets.push(OldSecret {
                namespace: &row.namespace,
                name: &row.name,
                created,
                age: age.as_ref(),
                certain,
            });
        } else if !is_dated {
            undated += 1;
        } else if age.as_ref().is_some_and(|it| it.basis == Basis::Store) {
            versioned += 1;
        }
    }
    secrets.sort_by_key(|it| (!it.certain, it.age.map(|age| &age.since)));

    let older = secrets.iter().filter(|it| it.certain).count();
    let possibly = secrets.len() - older;
    let mut summary =
        format!("{}: {older} older, {possibly} possibly older.", count(examined.count(), "Secret"));
    // The Secrets that seem recent may still have an old value, which the summary has to say.
    let gaps = [
        (undated, format!("the age of the values in {}", count(undated, "recently created Secret"))),
        (versioned, format!("which fields have changed in {}", count(versioned, "recent store version"))),
        (listing.unread_stores, format!("the stores of {}", count(listing.unread_stores, "Secret"))),
    ];
    let gaps = Vec::from_iter(gaps.into_iter().filter(|(number, _)| 0 < *number).map(|(_, text)| text));
    if !gaps.is_empty() {
        summary += &format!(" Not checked: {}.", gaps.join(", "));
    }

    put(&match output {
        Output::Table => format!("{}{summary}\n", table(&secrets, now)),
        Output::Name => {
            secrets.iter().map(|it| printable(&format!("{}/{}", it.namespace, it.name)) + "\n").collect()
        }
        format => document(&Report { summary, secrets }, format)?,
    })?;
    Ok(match (older, possibly + listing.unread_stores) {
        (0, 0) => Exit::Done,
        (0, _) => Exit::Undetermined,
        _ => Exit::Problem,
    })
}

fn seconds_since(time: &str, now: Timestamp) -> Option<i64> {
    Some(now.as_second() - time.parse::<Timestamp>().ok()?.as_second())
}

fn table(secrets: &[OldSecret<'_>], now: Timestamp) -> String {
    if secrets.is_empty() {
        return String::new();
    }
    let ago = |time: &str| seconds_since(time, now).map(span).unwrap_or_default();
    let mut rows = vec![["NAMESPACE", "NAME", "KEY", "AGE", "BASIS"].map(printable).into()];
    for secret in secrets {
        let creation = format!("created {} ago", ago(secret.created));
        let (key, age, basis) = match secret.age {
            None => ("-", "unknown".to_owned(), creation),
            Some(Age { key, since, basis: Basis::Store, .. }) => {
                (&**key, ago(since), "the store's version".to_owned())
            }
            Some(Age { key, since, basis: Basis::Record, .. }) => {
                (&**key, ago(since), "Coffer's record".to_owned())
            }
            Some(Age { key, since, .. }) => {
                (&**key, format!("at least {}", ago(since)), format!("the last write; {creation}"))
            }
        };
        rows.push([secret.namespace, secret.name, key, &age, &basis].map(printable).into());
    }
    columns(&rows, "") + "\n"
}
