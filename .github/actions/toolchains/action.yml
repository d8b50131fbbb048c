name: Toolchains
description: Installs the versions of Python, Go, Java, Maven, Node.js and GCC that the suites need, and Debian 12 lacks.

inputs:
  gcc:
    description: Whether GCC 16 replaces Debian's compiler. Only for x86-64.
    default: "true"

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - run: .github/actions/toolchains/install "$RUNNER_TEMP/toolchains" ${{ inputs.gcc == 'true' && '--gcc' || '' }} >>"$GITHUB_PATH"
      shell: bash
