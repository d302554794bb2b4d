//! `coffer keys recover`.

use std::sync::Arc;

use coffer_keys::backup::Backup;
use coffer_keys::rotation::agent::create_private;
use coffer_keys::rotation::export::{Collection, Identities};
use coffer_keys::rotation::recover::{Recovered, recover};
use coffer_runtime::random::SystemRandom;

use super::key_files::{KeyFiles, identities, is_stdout, no_escrow, require_new};
use crate::cli::Global;
use crate::cli::rotation::Recover;
use crate::cmd::stored;
use crate::exit::{Exit, Failure};
use crate::print::escaped;
use crate::print::progress::Progress;
use crate::{print, put_secret, say};

/// Writes the configuration. Exits with 1 if it does not decrypt every value.
pub(super) fn run(global: &Global, flags: &Recover) -> Result<Exit, Failure> {
    let out = flags.out.as_deref().filter(|_| !flags.dry_run);
    out.map_or(Ok(()), require_new)?;
    let files = KeyFiles {
        configs: &flags.config,
        nodes: &[],
        histories: &flags.history,
        roots: &flags.root_file,
        exports: &flags.export,
        identities: &identities(&flags.identity)?,
    };
    let mut collection = files.read()?;
    collection.damage().iter().for_each(|damage| say(&format!("coffer: warning: {}", escaped(damage))));
    let backup = stored::backup(&flags.snapshot)?;
    if !flags.identity.is_empty() {
        add_escrows(&mut collection, &backup, files.identities, flags)?;
    }
    let sources = collection.into_sources(flags.etcd_prefix.clone());
    let (mut bar, mut total) = (Progress::items("reading"), 0);
    let mut scan = move |visit: &mut dyn FnMut(&[u8], &[u8])| {
        let mut done = 0;
        let result = backup.live(&mut |key, value| {
            done += 1;
            total = u64::max(total, done);
            bar.show(done, total);
            visit(key, value);
        });
        result.map_err(|error| format!("{}: {error}", flags.snapshot.display()))
    };
    let recovered = recover(&mut scan, sources, Arc::new(SystemRandom::new())).map_err(Failure::problem)?;
    drop(scan);
    if !out.is_some_and(is_stdout) {
        print::keys::recovered(global, &recovered)?;
    }
    explain(&recovered);
    let complete = recovered.undecryptable.is_empty();
    match out {
        Some(out) if recovered.decrypted.is_empty() => {
            say(&format!("coffer: did not write {}: it would decrypt nothing", out.display()));
        }
        Some(out) if is_stdout(out) => put_secret(&recovered.content)?,
        Some(out) => {
            create_private(out, &recovered.content)
                .map_err(|error| Failure::problem(format!("cannot create {}: {error}", out.display())))?;
            let caveat = if complete { "" } else { ", which does not decrypt every value" };
            say(&format!("coffer: wrote {}{caveat}", out.display()));
        }
        None => {}
    }
    Ok(if complete { Exit::Done } else { Exit::Problem })
}

/// Fails only if the escrow is the one source of keys.
fn add_escrows(
    collection: &mut Collection,
    backup: &Backup,
    identities: &Identities,
    flags: &Recover,
) -> Result<(), Failure> {
    let later = flags.escrow_from.as_deref().map(stored::backup).transpose()?;
    let is_needed = collection.keys().is_empty() && collection.root_count() == 0;
    let failure =
        match collection.add_escrows(later.as_ref().unwrap_or(backup), &flags.etcd_prefix, identities) {
            Ok(found) if found || !flags.export.is_empty() => return Ok(()),
            Ok(_) => no_escrow(&flags.etcd_prefix),
            Err(error) => Failure::problem(error),
        };
    if is_needed {
        return Err(
            failure.next("name a later backup with --escrow-from, or use --export, --history or --root-file")
        );
    }
    say(&format!("coffer: warning: {}", failure.message));
    Ok(())
}

/// Names the unreadable values, and a write key that exists nowhere else.
fn explain(recovered: &Recovered) {
    for key in &recovered.unreadable {
        say(&format!("coffer: unreadable: {}", escaped(key)));
    }
    if 0 < recovered.shadowed {
        say(&format!(
            "coffer: two aescbc keys share a name, and no order of them lets a server read {} of these values\n  \
             read each with: coffer inspect KEY --snapshot FILE --config FILE_WITH_ITS_KEY_ONLY --reveal",
            recovered.shadowed
        ));
    }
    if let Some(key) = &recovered.generated_key {
        say(&format!(
            "coffer: no known key is safe to write with, so the configuration has the new key {key}\n  \
             install the same file on every node, and export its keys"
        ));
    }
}
