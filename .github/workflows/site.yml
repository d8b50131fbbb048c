name: Site

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency: site-${{ github.ref }}

jobs:
  build:
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    container: "rust:1.100-bookworm"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/toolchains
      - run: ci/full site
      - run: ci/site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site

  # Runs once GitHub Pages is enabled in the repository's settings, with GitHub Actions as its source.
  publish:
    if: github.event_name == 'push' && github.event.repository.has_pages
    needs: build
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@v5
