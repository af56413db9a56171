name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      # Traefik comes from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      # The tests create namespaces, mounts and cgroups.
      - run: sudo env "PATH=$PATH" .ci/run

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: scripts/docs.sh

  pack-client:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: scripts/install-modules.sh
      - run: node_modules/.bin/node scripts/build.ts && node_modules/.bin/node deploy/package/client.ts
      - run: mv out/essaim-*.tgz client.tgz
      - uses: actions/upload-artifact@v4
        with:
          name: client
          path: client.tgz
          if-no-files-found: error

  client:
    needs: pack-client
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025]
        node: ['26', latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ matrix.node }}
      - uses: actions/download-artifact@v4
        with:
          name: client
      - run: node --test test/integration/cli/packed-client.test.ts
        env:
          ESSAIM_CLIENT_PACKAGE: ${{ github.workspace }}/client.tgz
