# A tag vVERSION makes a draft release, which a maintainer publishes. A version with a hyphen makes a pre-release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml
    with:
      all: true

  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      # Building a stack layer mounts file systems.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install --yes --no-install-recommends lintian mmdebstrap
      - run: printenv RELEASE_KEYS >/tmp/trusted && cargo xtask dist --trust /tmp/trusted --layers run,git,static
        env:
          RELEASE_KEYS: ${{ vars.RELEASE_KEYS }}
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: lintian --allow-root --fail-on error,warning target/dist/*.deb
      - name: Install the package, and compare its version with the tag
        run: |
          target/dist/install.sh target/dist
          slipway version
          test "$(slipway version)" = "slipway ${GITHUB_REF_NAME#v} (commit $(git rev-parse HEAD))"
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.architecture }}
          path: target/dist/slipway*
          if-no-files-found: error

  # The Linux clients come from the job above.
  client:
    strategy:
      matrix:
        include:
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-apple-darwin, runner: macos-15 }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --target ${{ matrix.target }}
      - run: cargo +1.100 xtask dist --client ${{ matrix.target }}
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.target }}
          path: target/dist/slipway*
          if-no-files-found: error

  draft:
    needs: [ci, build, client]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: release-*
          merge-multiple: true
          path: dist
      - run: rustup toolchain install 1.100 --profile minimal && cargo +1.100 build --locked --package xtask
      - name: Write and sign one SHA256SUMS and one apt repository for all files
        run: |
          umask 077
          cd "$RUNNER_TEMP"
          printenv RELEASE_KEYS >trusted
          printenv RELEASE_SIGNING_KEY >new
          flags=(--trust "$PWD/trusted" --sign "$PWD/new")
          if [ -n "$OLD_RELEASE_SIGNING_KEY" ]; then printenv OLD_RELEASE_SIGNING_KEY >old && flags+=(--sign "$PWD/old"); fi
          printenv APT_SIGNING_KEY | gpg --batch --import
          for id in $(gpg --list-secret-keys --with-colons | awk -F : '$1 == "sec" { print $5 }'); do flags+=(--apt-key "$id"); done
          cd "$GITHUB_WORKSPACE"
          cargo +1.100 xtask dist --collect dist "${flags[@]}"
        env:
          RELEASE_KEYS: ${{ vars.RELEASE_KEYS }}
          RELEASE_SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
          OLD_RELEASE_SIGNING_KEY: ${{ secrets.OLD_RELEASE_SIGNING_KEY }}
          APT_SIGNING_KEY: ${{ secrets.APT_SIGNING_KEY }}
      # Hosts follow `releases/latest` with apt, and GitHub does not infer a pre-release from its tag.
      - name: Create the draft
        run: |
          flags=(--draft --verify-tag --generate-notes)
          if [[ $GITHUB_REF_NAME == *-* ]]; then flags+=(--prerelease --latest=false); fi
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" dist/*
        env:
          GH_TOKEN: ${{ github.token }}
