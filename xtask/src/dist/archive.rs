//! The files of the archive, laid out as an installation prefix such as `~/.local`.
//!
//! | Path | Content |
//! |---|---|
//! | `bin` | `coffer`, and the link `kubectl-coffer` that makes `kubectl coffer` work |
//! | `share/bash-completion`, `share/fish`, `share/zsh` | the completions of `coffer` |
//! | `share/man/man1` | a page for each command, such as `man coffer-keys-rotate` |
//! | `share/doc/coffer` | Coffer's licence, those of its dependencies, the SBOM and `SHA256SUMS` |

use std::path::Path;

use super::platform::{Platform, command};
use super::tree::{Tree, read};
use crate::peers::stdout;

/// The checksums of the other files, relative to the prefix.
pub(super) const CHECKSUMS: &str = "share/doc/coffer/SHA256SUMS";

/// Where each shell looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/coffer"),
    ("fish", "share/fish/vendor_completions.d/coffer.fish"),
    ("zsh", "share/zsh/site-functions/_coffer"),
];

/// The binary with the named documents and, for Linux, the completions and manual pages that it prints.
pub(super) fn files(
    platform: Platform,
    binary: &Path,
    documents: &[(&str, Vec<u8>)],
) -> anyhow::Result<Tree> {
    let mut files = Tree::default();
    files.program(platform.executable(), read(binary)?);
    // Windows lets only an administrator unpack a link.
    if platform.os != "windows" {
        files.link("bin/kubectl-coffer", "coffer");
    }
    if platform.is_linux() {
        for (shell, path) in COMPLETIONS {
            files.file(path, stdout(command(binary).args(["completion", shell]))?);
        }
        add_pages(&mut files, binary, &["coffer"])?;
    }
    for (name, content) in documents {
        files.file(&format!("share/doc/coffer/{name}"), content.as_slice());
    }
    files.file(CHECKSUMS, files.checksums());
    Ok(files)
}

/// Adds the manual page of a command, and those of the subcommands that it lists.
fn add_pages(files: &mut Tree, binary: &Path, words: &[&str]) -> anyhow::Result<()> {
    let page = stdout(command(binary).arg("man").args(&words[1..]))?;
    let name = words.join("-");
    let text = page.replace("\\-", "-");
    files.file(&format!("share/man/man1/{name}.1"), page);
    let section = text.lines().skip_while(|line| *line != ".SH SUBCOMMANDS");
    for word in section.filter_map(|line| line.strip_prefix(&name)?.strip_prefix('-')?.strip_suffix("(1)")) {
        if word != "help" {
            add_pages(files, binary, &[words, &[word]].concat())?;
        }
    }
    Ok(())
}
