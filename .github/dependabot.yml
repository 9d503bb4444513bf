version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    versioning-strategy: increase
    groups:
      # These packages only work together at matching versions.
      libp2p:
        patterns: [libp2p, '@libp2p/*', '@multiformats/*', multiformats]
      development:
        dependency-type: development
    ignore:
      # See docs/internals/decisions/0001-dependencies.md.
      - dependency-name: ava
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
