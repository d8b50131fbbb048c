name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    timeout-minutes: 90
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces and mount overlays, whose upper directory cannot be on the overlay of the container.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
      - run: packaging/release --tag "$GITHUB_REF_NAME"
      - run: packaging/test target/release/highwater
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # A job of its own, so that no build script of a dependency runs with write access.
  draft:
    needs: build
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --draft --verify-tag --title "Highwater ${GITHUB_REF_NAME#v}"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
