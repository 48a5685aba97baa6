version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    groups:
      crates:
        update-types: [minor, patch]
    ignore:
      # Pinned on purpose: see docs/adr/0001-openraft-version.md.
      - dependency-name: "openraft*"
  - package-ecosystem: npm
    directory: /ui
    schedule:
      interval: weekly
    groups:
      dashboard:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
