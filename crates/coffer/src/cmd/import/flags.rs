//! The flags of `coffer import`.

use std::path::PathBuf;

use clap::Args;

/// `coffer import`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Quotes, comments, export and values of several lines are read as Docker Compose, Node.js and\n\
    python-dotenv read them. A line on which those disagree is named, and nothing is written."
)]
pub(crate) struct Import {
    /// The Secret to create or update
    #[arg(value_name = "secret/NAME", value_parser = secret_name)]
    pub(crate) name: String,

    /// The file to read; - is standard input
    #[arg(short, long, value_name = "FILE", default_value = ".env")]
    pub(crate) file: PathBuf,

    /// Remove the keys that an earlier import has written and that the file no longer has
    #[arg(long)]
    pub(crate) prune: bool,

    /// Empty values, replace those that another tool has written, and change a Secret that a controller manages
    #[arg(long)]
    pub(crate) overwrite: bool,

    /// Print what would change, and write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

fn secret_name(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once('/').unwrap_or(("secret", text));
    let is_secret = ["secret", "secrets"].contains(&kind.to_lowercase().as_str());
    // `coffer import production.env` is a valid name, but its author means a file.
    let is_like_file = name == text && text.contains('.');
    if !is_secret || is_like_file {
        return Err("expected secret/NAME; select the file with -f, and the namespace with -n".to_owned());
    }
    if !coffer_types::names::is_dns1123_subdomain(name).is_empty() {
        return Err("a name consists of lowercase letters, digits, '-' and '.'".to_owned());
    }
    Ok(name.to_owned())
}
