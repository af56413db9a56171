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
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          # Some tests build an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      # Traefik and the S3 server come from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      # The tests create namespaces, mounts and cgroups.
      - run: sudo env "PATH=$PATH" "SEED=$SEED" npm run nightly
        env:
          SEED: ${{ inputs.seed }}
      - if: failure()
        run: sudo chown -R "$USER" out/nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: nightly-logs
          path: out/nightly
