//! `coffer keys recover`.

use std::sync::Arc;

use coffer_keys::backup::Backup;
use coffer_keys::escrow::{Collection, Identities};
use coffer_keys::rotation::agent::create_private;
use coffer_keys::rotation::recover::{Recovered, recover};
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal::escaped;

use super::flags::rotation::Recover;
use super::key_files::{KeyFiles, identities, is_stdout, no_escrow, other_prefix, require_new};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::progress::Progress;
use crate::print::{put_secret, say};
use crate::stored;

const OTHER_SOURCES: &str =
    "name a later backup with --escrow-from, or use --config, --export, --history or --root-file";

/// Rebuilds an EncryptionConfiguration that decrypts a backup. Exits with 1 if a key is missing, and with 4 if values
/// need a KMS plugin.
pub(crate) fn run(global: &Global, flags: &Recover) -> Result<Exit, Failure> {
    let out = flags.out.as_deref().filter(|_| !flags.dry_run);
    out.map_or(Ok(()), require_new)?;

    // Collect the keys from the given files, and warn about the parts that are damaged.
    let files = KeyFiles {
        configs: &flags.config,
        nodes: &[],
        histories: &flags.history,
        roots: &flags.root_file,
        exports: &flags.export,
        identities: &identities(
            &flags.identity,
            &[Some(flags.snapshot.as_path()), flags.escrow_from.as_deref()],
        )?,
    };
    let mut collection = files.read()?;
    warn_of(collection.damage());

    let backup = stored::backup(&flags.snapshot)?;
    if backup.lacks_hash() {
        say(&format!("coffer: warning: {}", stored::NO_HASH.trim_end()));
    }
    // With `--identity`, add the keys from the escrow, their encrypted copy inside the backup.
    if !flags.identity.is_empty() {
        let reported = collection.damage().len();
        add_escrows(&mut collection, &backup, files.identities, flags)?;
        warn_of(&collection.damage()[reported..]);
    }

    // Find out which of these keys the backup needs, and build the configuration from them.
    let sources = collection.into_sources(flags.etcd_prefix.clone());
    let mut bar = Progress::items("reading");
    let mut total = 0;
    let backup = &backup;
    // `recover` calls this to read every stored value, and tries the keys on each.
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
    let recovered = recover(&mut scan, sources, Arc::new(SystemRandom::new()));
    drop(scan);
    let recovered = recovered.map_err(|error| {
        Failure::problem(error).next(other_prefix(backup, &flags.etcd_prefix).unwrap_or_default())
    })?;

    // Print the result, unless standard output is needed for the configuration, and then what remains to be done.
    if !out.is_some_and(is_stdout) {
        super::output::recovered(global, &recovered)?;
    }
    explain(&recovered);

    // Write the configuration, unless it would be of no use.
    let complete = recovered.missing_keys().is_empty();
    match out {
        Some(out) if recovered.decrypted.is_empty() && recovered.plugins.is_empty() => {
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

    Ok(match (complete, recovered.undecryptable.is_empty()) {
        (false, _) => Exit::Problem,
        (true, false) => Exit::Undetermined,
        (true, true) => Exit::Done,
    })
}

fn warn_of(damage: &[String]) {
    damage.iter().for_each(|damage| say(&format!("coffer: warning: {}", escaped(damage))));
}

/// Adds the keys from the escrow, their encrypted copy inside `backup`, and from that of `--escrow-from` if it is
/// given. A missing or unreadable escrow is an error only if no other source has supplied a key.
fn add_escrows(
    collection: &mut Collection,
    backup: &Backup,
    identities: &Identities,
    flags: &Recover,
) -> Result<(), Failure> {
    let later = flags.escrow_from.as_deref().map(stored::backup).transpose()?;
    let is_needed = collection.keys().is_empty() && collection.root_count() == 0;
    if later.is_some() {
        // The backup's own escrow may be for another identity. Recovery names any key that is then missing.
        let _ = collection.add_escrowed_keys(backup, &flags.etcd_prefix, identities);
    }

    let source = later.as_ref().unwrap_or(backup);
    let failure = match collection.add_escrows(source, &flags.etcd_prefix, identities) {
        Ok(found) if found || !flags.export.is_empty() => return Ok(()),
        Ok(_) => no_escrow(source, &flags.etcd_prefix, OTHER_SOURCES),
        Err(error) => Failure::problem(error).next(OTHER_SOURCES),
    };
    if is_needed {
        return Err(failure);
    }
    say(&format!("coffer: warning: {}", failure.message));
    Ok(())
}

/// Prints what remains to be done after a recovery: for the unreadable values, the KMS plugins, and a newly generated
/// write key.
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
    for plugin in &recovered.plugins {
        say(&format!(
            "coffer: start the KMS plugin {} at {}, with the keys that it had, before the API servers\n  \
             then check its values with: coffer audit --snapshot FILE --config RECOVERED_FILE",
            plugin.name,
            escaped(&plugin.endpoint)
        ));
    }
    for plugin in &recovered.missing_plugins {
        say(&format!(
            "coffer: warning: the configuration lacks the KMS plugin {plugin}, because no source defines it\n  \
             add a file that does with --config"
        ));
    }
    if let Some(key) = &recovered.generated_key {
        say(&format!(
            "coffer: no known key is safe to write with, so the configuration has the new key {key}\n  \
             install the same file on every node, and export its keys"
        ));
    }
}
