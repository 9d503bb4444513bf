# Runs what takes too long for every change, or can fail without one.
name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  on-demand:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        suite:
          - long
          - dockerd
          - compose
          - software
          - chaos
          - chaos-pair
          - chaos-bugs
          - planner-bugs
          - leaks
          - years
          - raft
          - layers
          - git
          - older-npm
          - mac
          - systemd
          - fleet
          - fleet-guests
          - emulated
          - testing
          - debian
          - cgroup-v2
          - arm64
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      # These suites skip the tests whose optional programs are missing, and list them.
      - run: sudo .ci/run env -u SKEIN_TEST_MAY_SKIP npm run test:extended -- ${{ matrix.suite }}

  explore:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: sudo .ci/run npm run explore -- --minutes 60

  coverage:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: sudo .ci/run npm run coverage -- test:unit test:cluster test:integration
      - if: ${{ !cancelled() }}
        run: cat coverage/summary.md >>"$GITHUB_STEP_SUMMARY"
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: coverage
          path: coverage/

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The dashboard's libraries are development dependencies, but they are shipped too.
      - run: npm audit --package-lock-only --audit-level moderate
