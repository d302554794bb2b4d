//! `coffer keys derive`.

use coffer_crypto::check_value::{KeyIdentity, key_check_value, root_check_value};
use coffer_crypto::derive::{Algorithm, Bundle, DeriveError, Profile, derive, to_base64};
use serde::Serialize;

use super::flags::Derive;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{self, put};

/// The output of `coffer keys derive -o json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Derived<'a> {
    group: &'a str,
    dimension: &'a str,
    /// The revision as a string, because not every JSON parser preserves a number above 2^53.
    revision: String,
    algorithm: &'static str,
    profile: String,
    key_check_value: String,
    root_check_value: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
}

/// Derives an encryption key from the root secret that both sites share and a public seed, and prints it. With
/// `--check-only`, it prints only the key's check value, a fingerprint that is safe to compare.
pub(crate) fn run(global: &Global, flags: &Derive) -> Result<Exit, Failure> {
    let wrong_flag = |flag: &str, error: &DeriveError| Failure::usage(format!("{flag}: {error}"));
    let algorithm: Algorithm = flags.algorithm.parse().map_err(|error| {
        let names = Algorithm::ALL.map(Algorithm::name).join(" or ");
        wrong_flag("--algorithm", &error).next(format!("name {names}"))
    })?;
    let profile: Profile = flags.profile.parse().map_err(|error| {
        let names: Vec<String> = Profile::all().map(|profile| profile.to_string()).collect();
        wrong_flag("--profile", &error).next(format!("use one of {}", names.join(", ")))
    })?;

    let root = super::root::read_file(&flags.root_file)?;
    // The replication group, the dimension and the revision together identify the key to derive.
    let identity = KeyIdentity { group: &flags.group, dimension: &flags.dimension, revision: flags.revision };
    let bundle = Bundle { identity, seed: &flags.seed, algorithm };
    let key = derive(root.expose(), bundle, profile).map_err(|error| match &error {
        DeriveError::SeedText | DeriveError::SeedLength(_) => wrong_flag("--seed", &error)
            .next("write the seed as 64 hexadecimal digits, as in the seed bundle"),
        _ => Failure::usage(&error),
    })?;
    let check = key_check_value(key.expose(), identity).ok_or_else(|| Failure::problem("no check value"))?;
    let encoded = to_base64(&key);
    let encoded = std::str::from_utf8(encoded.expose()).map_err(Failure::problem)?;

    match global.output {
        Output::Table => put(&format!("{}\n", if flags.check_only { &check } else { encoded }))?,
        Output::Name => put(&format!("key_{}\n", flags.revision))?,
        Output::Json | Output::Yaml | Output::Csv => {
            let root = root_check_value(root.expose(), &flags.group);
            let shown = Derived {
                group: &flags.group,
                dimension: &flags.dimension,
                revision: flags.revision.to_string(),
                algorithm: algorithm.name(),
                profile: profile.to_string(),
                key_check_value: check,
                root_check_value: root.ok_or_else(|| Failure::problem("no check value"))?,
                key: (!flags.check_only).then_some(encoded),
            };
            put(&print::document(&shown, global.output)?)?;
        }
    }
    Ok(Exit::Done)
}
