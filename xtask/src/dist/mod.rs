//! `cargo xtask dist`.

pub(crate) fn task(_arguments: &[&str]) -> anyhow::Result<()> {
    anyhow::bail!("not implemented")
}

pub(crate) fn conformance(_parts: &[&str]) -> anyhow::Result<()> {
    anyhow::bail!("not implemented")
}
