//! `coffer keys recover`.

use std::path::Path;
use std::sync::Arc;

use coffer_keys::rotation::agent::{create_private, read_bounded};
use coffer_keys::rotation::file::KeyFile;
use coffer_keys::rotation::recover::{Sources, recover};
use coffer_runtime::random::SystemRandom;
use coffer_types::SecretBytes;

use super::root;
use crate::cli::Global;
use crate::cli::rotation::Recover;
use crate::cmd::stored;
use crate::exit::{Exit, Failure};
use crate::print::progress::Progress;
use crate::{print, say};

/// Writes the configuration. Exits with 1 if it does not decrypt every value.
pub(super) fn run(global: &Global, flags: &Recover) -> Result<Exit, Failure> {
    let out = flags.out.as_deref().filter(|_| !flags.dry_run);
    if let Some(out) = out.filter(|out| out.exists()) {
        return Err(Failure::usage(format!("{} exists and may contain keys", out.display()))
            .next("specify a new file with --out"));
    }
    let roots = flags.root_file.iter().map(|file| root::read_file(file)).collect::<Result<_, _>>()?;
    let sources = Sources { roots, keys: surviving_keys(flags)?, prefix: flags.etcd_prefix.clone() };
    let backup = stored::backup(&flags.snapshot)?;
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
    print::keys::recovered(global, &recovered)?;
    let complete = recovered.undecryptable.is_empty();
    match out {
        Some(out) if recovered.decrypted.is_empty() => {
            say(&format!("coffer: did not write {}: it would decrypt nothing", out.display()));
        }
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

fn surviving_keys(flags: &Recover) -> Result<KeyFile, Failure> {
    let mut keys = match &flags.config {
        Some(file) => {
            KeyFile::parse(&file.display().to_string(), read(file)?.expose()).map_err(Failure::problem)?
        }
        None => KeyFile::default(),
    };
    if let Some(file) = &flags.history
        && keys.add_history(read(file)?.expose()).is_empty()
    {
        return Err(Failure::problem(format!("{} is not a history of keys in UTF-8", file.display()))
            .next("specify the file named *-history.bak from a node's configuration directory"));
    }
    Ok(keys)
}

fn read(file: &Path) -> Result<SecretBytes, Failure> {
    read_bounded(file)
        .map_err(|error| Failure::unreachable(format!("cannot read {}: {error}", file.display())))
}
