# docs/design/testing.md describes these tests.
name: nightly

on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of a night to repeat
        required: false

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(scripts/nightly.sh --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The dashboard bundles development packages, so they count too.
      - run: npm audit --package-lock-only --audit-level=moderate

  nightly:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests build an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      # Traefik and the S3 server come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      # The tests create namespaces, mounts and cgroups.
      - run: sudo env "PATH=$PATH" "SEED=$SEED" npm run nightly -- "$STEP"
        env:
          STEP: ${{ matrix.step }}
          SEED: ${{ inputs.seed }}
      - if: failure()
        run: sudo chown -R "$USER" out/nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.step }}
          path: out/nightly
