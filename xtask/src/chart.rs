//! The Helm chart's tasks.

pub(crate) fn render() -> anyhow::Result<()> {
    anyhow::bail!("not implemented")
}

pub(crate) fn conformance() -> anyhow::Result<()> {
    anyhow::bail!("not implemented")
}
