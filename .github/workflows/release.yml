# docs/design/releasing.md describes the procedure.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  systems:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: sudo env "PATH=$PATH" scripts/test-systems.sh

  release:
    needs: [test, systems]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # A separate step, so that npm runs without the key.
      - run: scripts/install-modules.sh
      - run: scripts/release.sh
        env:
          ESSAIM_SIGNING_KEY: ${{ secrets.ESSAIM_SIGNING_KEY }}
      - uses: actions/upload-artifact@v4
        with:
          name: essaim-${{ github.ref_name }}
          path: out/release
          if-no-files-found: error
