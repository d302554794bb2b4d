# Publishes the manual to the repository's GitHub Pages. A pull request only builds it and checks its links.
# In the repository's settings, the source of Pages must be "GitHub Actions".
name: site

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

# Runs of one branch take turns, so that an older site never replaces a newer one.
concurrency: site-${{ github.ref }}

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The task builds mdBook from source, unless it finds the version that the installer names.
      - uses: actions/cache@v5
        with:
          path: ~/.cache/coffer-peers
          key: site-${{ hashFiles('peers/install.py') }}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: astral-sh/setup-uv@v7
        with:
          activate-environment: true
      - run: cargo xtask site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: target/site

  publish:
    if: github.ref == 'refs/heads/main'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v4
