# Lint rules for "make check". Every exclusion must give a reason.
version: "2"
run:
  timeout: 20m
linters:
  default: none
  enable:
    - bodyclose
    - contextcheck
    - depguard
    - errcheck
    - errorlint
    - forbidigo
    - funlen
    - gocritic
    - godot
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - revive
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - unconvert
    - unparam
    - unused
    - wrapcheck
  settings:
    funlen:
      lines: 80
      statements: 45
      ignore-comments: true
    wrapcheck:
      # Errors from this module already describe what failed. Wrap them only to add context.
      ignore-package-globs: ["compactor/*"]
      extra-ignore-sigs:
        - context.Cause(
        - cmp.Or[
    depguard:
      rules:
        claim:
          files: ["**/pkg/claim/**", "!$test"]
          deny:
            - pkg: github.com/apache/iceberg-go
              desc: claim is a standalone library and must not depend on Iceberg
            - pkg: compactor/internal
              desc: claim is a standalone library
            - pkg: compactor/internal/engine
              desc: claim is a standalone library
            - pkg: compactor/pkg/maintenance
              desc: claim is a standalone library
        rewrite:
          files: ["**/internal/engine/**", "**/internal/{manifest,datafile,deletefile,rowsort,splice}/**", "!$test"]
          deny:
            - pkg: github.com/jackc/pgx
              desc: rewriting must not depend on PostgreSQL
            - pkg: compactor/pkg/claim
              desc: rewriting must not depend on claims
            - pkg: compactor/pkg/maintenance
              desc: maintenance depends on rewrite
        plan:
          files: ["**/internal/planner/**", "!$test"]
          deny:
            - pkg: compactor/internal/engine$
              desc: rewrite depends on plan
            - pkg: compactor/internal/engine/datafile
              desc: planning reads only manifests, never data files
            - pkg: compactor/internal/parquet/splice
              desc: a plan does not depend on the engine
        datafile:
          files: ["**/internal/engine/datafile/**", "!$test"]
          deny:
            - pkg: compactor/internal/engine$
              desc: rewrite depends on datafile
            - pkg: compactor/internal/parquet/splice$
              desc: row-level I/O must not depend on the splice engine
            - pkg: compactor/internal/parquet/column
              desc: splice/parquet is the only shared part of the splice engine
            - pkg: compactor/internal/parquet/schema
              desc: splice/parquet is the only shared part of the splice engine
        deletefile:
          files: ["**/internal/iceberg/deletefile/**", "**/internal/parquet/rowsort/**", "!$test"]
          deny:
            - pkg: compactor/internal/engine
              desc: the planner and the rewriter depend on these packages
            - pkg: compactor/internal/engine/datafile
              desc: the engines depend on these packages
            - pkg: compactor/internal/parquet/splice$
              desc: the engines depend on these packages
            - pkg: compactor/internal/parquet/column
              desc: splice/parquet is the only shared part of the splice engine
            - pkg: compactor/internal/parquet/schema
              desc: splice/parquet is the only shared part of the splice engine
        splice:
          files: ["**/internal/parquet/splice/**", "!$test"]
          deny:
            - pkg: compactor/internal/engine$
              desc: rewrite depends on the splice engine
            - pkg: compactor/internal/planner
              desc: the splice engine must not depend on how its input is selected
            - pkg: compactor/internal/engine/datafile
              desc: the splice engine works on pages, not rows
        splice-parts:
          files: ["**/internal/parquet/column/**", "**/internal/parquet/schema/**", "!$test"]
          deny:
            - pkg: compactor/internal/parquet/splice$
              desc: the splice engine depends on these packages
            - pkg: compactor/internal/parquet/column
              desc: schema mapping must not depend on page copying
            - pkg: compactor/internal/parquet/schema
              desc: column chunks depend only on Parquet descriptors, not on Iceberg fields
        splice-parquet:
          files: ["**/internal/parquet/**", "!$test"]
          deny:
            - pkg: compactor
              desc: this package implements only the Parquet format and must stay standalone
        maintenance:
          files: ["**/pkg/maintenance/**", "!$test"]
          deny:
            - pkg: github.com/jackc/pgx
              desc: maintenance sees the claim through its own interface
            - pkg: compactor/pkg/claim
              desc: maintenance sees the claim through its own interface; cmd wires it
            - pkg: compactor/internal/config
              desc: maintenance takes options; cmd maps the configuration to them
        internal:
          # These five packages consume plans or reports, so they are above the public packages that define them.
          files: ["**/internal/**", "!**/internal/{check,datafile,inspect,metrics,statistics}/**", "!$test"]
          deny:
            - pkg: compactor/pkg
              desc: the public packages depend on internal
        nocmd:
          files: ["**/pkg/**", "**/internal/**"]
          deny:
            - pkg: github.com/urfave/cli
              desc: flags belong to cmd/compactor
            - pkg: compactor/cmd
              desc: libraries must not depend on commands
    forbidigo:
      forbid:
        - pattern: ^os\.Exit$
          msg: only main.go may exit; return an error
        - pattern: ^time\.Sleep$
          msg: wait for an event or a timer with a context
        - pattern: ^fmt\.Print(|f|ln)$
          msg: write to an injected writer
        - pattern: ^log\.(Print|Fatal|Panic)
          msg: use the injected zerolog logger
    revive:
      rules:
        - name: exported
          arguments: [disableStutteringCheck]
        - name: package-comments
        - name: argument-limit
          arguments: [5]
        - name: context-as-argument
        - name: error-return
        - name: error-naming
        - name: error-strings
        - name: if-return
        - name: increment-decrement
        - name: indent-error-flow
        - name: range
        - name: receiver-naming
        - name: superfluous-else
        - name: unreachable-code
        - name: var-declaration
        - name: blank-imports
    nolintlint:
      require-explanation: true
      require-specific: true
  exclusions:
    rules:
      - path: _test\.go
        linters: [funlen, wrapcheck, unparam, gocritic]
        # Tests may be long, and they report errors instead of wrapping them.
      - path: internal/testing/testenv/
        linters: [wrapcheck]
        # Errors in the test harness get their context from t.Fatalf.
      - path: cmd/compactor/main\.go
        linters: [forbidigo]
        text: os\.Exit
        # Only main may exit the process.
formatters:
  enable: [gofmt, gci]
  settings:
    gci:
      sections: [standard, default, localmodule]
