# Looks for dependencies that are known to be vulnerable, unmaintained or yanked. The verdict changes whenever an
# advisory is published, so this runs on a schedule and does not hold up pull requests. deny.toml has the exceptions.
name: Advisories

on:
  schedule:
    - cron: "17 5 * * *"
  workflow_dispatch:
  # GitHub ends the schedule of a repository that has been quiet for 60 days, so each release checks too.
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # This is the version that .ci/lint installs.
      - run: micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$RUNNER_TEMP/deny" cargo-deny=0.19.0
      - run: PATH="$RUNNER_TEMP/deny/bin:$PATH" cargo deny --locked check advisories
