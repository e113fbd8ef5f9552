# Installs the package on real Ubuntu machines and pushes an app.
name: Ubuntu

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install --yes --no-install-recommends mmdebstrap
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.architecture }}
          path: target/dist
          retention-days: 1

  push:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: amd64, runner: ubuntu-26.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
          - { architecture: arm64, runner: ubuntu-26.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: release-${{ matrix.architecture }}
          path: dist
      - run: sudo sh dist/install.sh dist && sudo slipway init --start
      - name: Push an app, and add a database
        run: |
          sudo -H sh -ec 'cp -r examples/python /root/hello; cd /root/hello; git init -q -b main; git add -A
            git -c user.name=ci -c user.email=ci@localhost commit -qm first
            slipway create hello --push; slipway resource add postgres; slipway pg psql -- -c "select version()"'
          curl -fsS http://hello.slipway.localhost/
      - if: failure()
        run: sudo slipway doctor; sudo slipway host log -n 200
