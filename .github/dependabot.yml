# Proposes dependency updates. For the Go toolchain, see CONTRIBUTING.md.
version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /internal/testing/deploy]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      # These libraries decide which bytes compactor writes. Run "make interop" before merging.
      formats:
        patterns: ["github.com/apache/*", "github.com/parquet-go/*", "github.com/twmb/*"]
      aws:
        patterns: ["github.com/aws/*"]
      others:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    commit-message: {prefix: ci}
    groups:
      actions:
        patterns: ["*"]
