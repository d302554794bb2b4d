//! The switch that rewrites golden files.

/// Whether tests rewrite their golden files and recordings: `COFFER_UPDATE=1`.
pub fn updating() -> bool {
    std::env::var_os("COFFER_UPDATE").is_some_and(|value| value == "1")
}
