name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      first:
        description: The value of FIRST that an earlier run printed, to repeat its seeds
        required: false

permissions:
  contents: read

jobs:
  nightly:
    # A job may take at most six hours, so the steps are split.
    strategy:
      fail-fast: false
      matrix:
        steps: [clusters, other_simulations, real_brokers, soak, platforms]
    runs-on: ubuntu-24.04
    container:
      image: "rust:1.100-bookworm"
      # The tests create namespaces and mount overlays, whose upper directory cannot be on the overlay of the container.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/toolchains
      - run: ci/nightly build ${{ matrix.steps }}
        env:
          # If it is empty, ci/nightly derives new seeds from the date.
          FIRST: ${{ inputs.first }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-findings
          path: fuzz/artifacts
          if-no-files-found: ignore

  # Advisories also appear on days without a commit.
  advisories:
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    container: "rust:1.100-bookworm"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: ci/deny advisories
