# Builds and signs a tagged release, and uploads it as a draft. See docs/internals/releasing.md.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    runs-on: ubuntu-24.04
    # The addon must not need a newer glibc than the oldest supported system has.
    container: debian:12
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates gh git
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
          package-manager-cache: false
      - run: git config --global --add safe.directory "$PWD" && .ci/release "$GITHUB_REF_NAME"
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
      - run: >-
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag
          --notes-file build/release-*/RELEASE.md build/release-*/*
        env:
          GH_TOKEN: ${{ github.token }}
