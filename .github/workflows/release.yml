name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    timeout-minutes: 90
    runs-on: ${{ matrix.runner }}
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
        with:
          # The packages are for Debian 12, and its compiler exists for both architectures.
          gcc: "false"
      - run: packaging/release --tag "$GITHUB_REF_NAME"
      - run: packaging/test target/release/highwater
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error

  # Jobs of their own, so that no build script of a dependency runs with write access.
  image:
    needs: build
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      # The tested tarballs replace the build stage of the Dockerfile.
      - id: push
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          image=$name:${GITHUB_REF_NAME#v}
          for machine in x86_64 aarch64; do
            stage=$RUNNER_TEMP/$machine
            mkdir -p "$stage/out"
            tar -xzf dist-*/highwater-*-"$machine".tar.gz -C "$stage/out" --strip-components=1 --exclude='*testkit*'
            cp --parents /etc/ssl/certs/ca-certificates.crt "$stage"
            docker buildx build --platform "linux/$machine" --build-context "build=$stage" --tag "$image-$machine" --push .
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
          digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq -er .digest)
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.name }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true

  draft:
    needs: image
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
      - run: |
          mv dist-*/highwater* .
          sort -k 2 dist-*/SHA256SUMS >SHA256SUMS
          sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" highwater* SHA256SUMS --draft --verify-tag --title "Highwater ${GITHUB_REF_NAME#v}"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
