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
    wrapcheck:
      # Errors from this module already describe what failed. Wrap them only to add context.
      ignore-package-globs: ["compactor/*"]
      extra-ignore-sigs:
        - context.Cause(
        - cmp.Or[
    depguard:
      # Each layer may import only what it lists, which is always further down in
      # docs/internals/architecture.md. A new package must be added here before another can import it.
      rules:
        claim:
          # A standalone library.
          files: ["**/pkg/claim/**", "!$test"]
          list-mode: lax
          allow: [compactor/pkg/claim]
          deny: &module [{pkg: compactor/, desc: this layer must not import that package}]
        maintenance:
          # It turns a table's policy into the options of steps.
          files: ["**/pkg/maintenance/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/check, compactor/internal/commit, compactor/internal/config,
            compactor/internal/engine, compactor/internal/gc, compactor/internal/iceberg, compactor/internal/inspect,
            compactor/internal/outcome, compactor/internal/parallel, compactor/internal/parquet,
            compactor/internal/planner, compactor/internal/redact, compactor/internal/report, compactor/internal/result,
            compactor/internal/runner, compactor/internal/spark, compactor/internal/step, compactor/internal/store,
            compactor/internal/tablename, compactor/internal/textfile, compactor/internal/textfmt,
            compactor/internal/version, compactor/pkg/claim]
          deny: *module
        rewrite:
          files: ["**/pkg/rewrite/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/commit, compactor/internal/config, compactor/internal/engine,
            compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parquet/splice,
            compactor/internal/planner, compactor/internal/result, compactor/internal/runner,
            compactor/internal/step/compact, compactor/internal/store, compactor/internal/tablename]
          deny: *module
        runner:
          # It knows steps only through an interface.
          files: ["**/internal/runner/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/backoff, compactor/internal/catalog, compactor/internal/check, compactor/internal/commit, compactor/internal/config, compactor/internal/gc,
            compactor/internal/iceberg, compactor/internal/inspect, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/parquet/rowsort, compactor/internal/planner, compactor/internal/report,
            compactor/internal/result, compactor/internal/store, compactor/internal/tablename, compactor/internal/textfmt, compactor/internal/version,
            compactor/pkg/claim, compactor/internal/limits]
          deny: *module
        report:
          files: ["**/internal/report/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/check, compactor/internal/inspect, compactor/internal/outcome, compactor/internal/planner,
            compactor/internal/redact, compactor/internal/report/layout, compactor/internal/result, compactor/internal/store,
            compactor/internal/gc/streams, compactor/internal/limits, compactor/internal/tablename,
            compactor/internal/textfile, compactor/internal/textfmt]
          deny: *module
        distributed:
          # It builds on compaction.
          files: ["**/internal/step/distributed/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/backoff, compactor/internal/catalog, compactor/internal/commit, compactor/internal/engine,
            compactor/internal/gc, compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/planner, compactor/internal/result, compactor/internal/step/compact,
            compactor/internal/store, compactor/internal/tablename, compactor/internal/textfmt, compactor/internal/avrofile, compactor/internal/limits]
          deny: *module
        step:
          # A repair can end with an expiration.
          files: ["**/internal/step/**", "!**/internal/step/distributed/**", "!**/internal/step/statistics/stats/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/check, compactor/internal/commit, compactor/internal/engine,
            compactor/internal/gc, compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/parquet/rowsort, compactor/internal/planner, compactor/internal/result, compactor/internal/scalar,
            compactor/internal/step/expire, compactor/internal/step/statistics/stats, compactor/internal/survivor,
            compactor/internal/store, compactor/internal/tablename,
            compactor/internal/textfmt, compactor/internal/trash]
          deny: *module
        doctor:
          files: ["**/cmd/compactor/internal/doctor/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/config, compactor/internal/outcome, compactor/internal/redact,
            compactor/internal/step/ttl, compactor/internal/store, compactor/internal/tablename, compactor/internal/textfmt,
            compactor/internal/gc, compactor/internal/report/layout, compactor/internal/trash, compactor/internal/version, compactor/pkg/claim]
          deny: *module
        check:
          # They only read, so they have no access to package commit.
          files: ["**/internal/{check,inspect}/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/engine, compactor/internal/iceberg, compactor/internal/outcome,
            compactor/internal/parallel, compactor/internal/parquet, compactor/internal/planner,
            compactor/internal/result, compactor/internal/scalar, compactor/internal/store, compactor/internal/tablename,
            compactor/internal/textfmt, compactor/internal/trash, compactor/internal/limits]
          deny: *module
        config:
          files: ["**/internal/config/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/catalog, compactor/internal/iceberg/bookmark, compactor/internal/redact,
            compactor/internal/tablename, compactor/internal/textfmt, compactor/internal/limits, compactor/internal/textfile,
            compactor/internal/store$]
          deny: *module
        commit:
          files: ["**/internal/commit/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/backoff, compactor/internal/catalog, compactor/internal/check, compactor/internal/gc,
            compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/result, compactor/internal/store, compactor/internal/tablename, compactor/internal/textfmt]
          deny: *module
        gc:
          files: ["**/internal/gc/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/avrofile, compactor/internal/catalog, compactor/internal/check, compactor/internal/gc/streams,
            compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/planner, compactor/internal/result, compactor/internal/store, compactor/internal/tablename,
            compactor/internal/textfmt, compactor/internal/trash]
          deny: *module
        ownership:
          files: ["**/internal/catalog/ownership/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/avrofile, compactor/internal/backoff, compactor/internal/catalog, compactor/internal/iceberg,
            compactor/internal/outcome, compactor/internal/parallel, compactor/internal/store,
            compactor/internal/tablename, compactor/internal/textfmt]
          deny: *module
        trash:
          files: ["**/internal/trash/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/outcome, compactor/internal/parallel, compactor/internal/result, compactor/internal/store,
            compactor/internal/textfmt, compactor/internal/limits]
          deny: *module
        records:
          files: ["**/internal/store/records/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/store, compactor/internal/limits]
          deny: *module
        tablepath:
          files: ["**/internal/store/tablepath/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/store]
          deny: *module
        streams:
          files: ["**/internal/gc/streams/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/planner,
            compactor/internal/result, compactor/internal/store, compactor/internal/avrofile]
          deny: *module
        result:
          files: ["**/internal/result/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/planner]
          deny: *module
        engine:
          files: ["**/internal/engine/**", "**/internal/step/statistics/stats/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/engine, compactor/internal/iceberg, compactor/internal/outcome,
            compactor/internal/parallel, compactor/internal/parquet, compactor/internal/planner,
            compactor/internal/scalar, compactor/internal/store$, compactor/internal/store/tableio, compactor/internal/tablename,
            compactor/internal/textfmt, compactor/internal/limits]
          deny: *module
        survivor:
          files: ["**/internal/survivor/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/engine$, compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parquet/audit,
            compactor/internal/store]
          deny: *module
        planner:
          files: ["**/internal/planner/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/iceberg, compactor/internal/outcome, compactor/internal/parallel,
            compactor/internal/parquet, compactor/internal/planner, compactor/internal/scalar,
            compactor/internal/textfmt]
          deny: *module
        catalog:
          files: ["**/internal/catalog/**", "!**/ownership/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/pkg/claim/libpq,
            compactor/internal/backoff, compactor/internal/catalog, compactor/internal/iceberg, compactor/internal/outcome,
            compactor/internal/parallel, compactor/internal/redact, compactor/internal/store,
            compactor/internal/tablename, compactor/internal/textfmt, compactor/internal/limits, compactor/internal/textfile]
          deny: *module
        iceberg:
          files: ["**/internal/iceberg/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/avrofile, compactor/internal/iceberg, compactor/internal/outcome,
            compactor/internal/parallel, compactor/internal/parquet, compactor/internal/scalar, compactor/internal/store$,
            compactor/internal/store/tableio, compactor/internal/store/tablepath, compactor/internal/tablename,
            compactor/internal/textfmt, compactor/internal/limits]
          deny: *module
        writer:
          # It decides from metadata. Its callers read the files that it asks for.
          files: ["**/internal/iceberg/writer/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/avrofile, compactor/internal/iceberg/branchview, compactor/internal/iceberg/history, compactor/internal/textfmt]
          deny: *module
        tableio:
          files: ["**/internal/store/tableio/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/parallel, compactor/internal/store, compactor/internal/tablename]
          deny: *module
        store:
          files: ["**/internal/store/**", "!**/tableio/**", "!$test"]
          list-mode: lax
          allow: [
            compactor/internal/avrofile, compactor/internal/backoff, compactor/internal/parallel,
            compactor/internal/redact, compactor/internal/store, compactor/internal/textfmt, compactor/internal/limits, compactor/internal/textfile]
          deny: *module
        parquet:
          files: ["**/internal/parquet/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/parallel, compactor/internal/parquet, compactor/internal/scalar, compactor/internal/limits]
          deny: *module
        unaudited:
          files: ["**/internal/parquet/**", "!$test"]
          deny: [{pkg: compactor/internal/parquet/audit, desc: the writer must not share code with its verifier}]
        audit:
          # It verifies what package parquet writes, so it must not share that code.
          files: ["**/internal/parquet/audit/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/limits, compactor/internal/parallel, compactor/internal/scalar]
          deny: *module
        base:
          files: ["**/internal/{avrofile,backoff,demo,limits,outcome,parallel,redact,scalar,spark,tablename,textfile,textfmt,version}/**", "!$test"]
          list-mode: lax
          allow: [compactor/internal/spark, compactor/internal/limits]
          deny: *module
        libraries:
          files: ["**/internal/{avrofile,catalog/ownership,commit,engine,gc,iceberg,parquet,planner,step,store,survivor,trash}/**", "**/pkg/{maintenance,rewrite}/**", "!$test"]
          deny: [{pkg: github.com/jackc/pgx, desc: maintenance must not depend on PostgreSQL}]
        standalone:
          files: ["**/pkg/claim/**", "!$test"]
          deny: [{pkg: github.com/apache/iceberg-go, desc: claim must not depend on Iceberg}]
        nocmd:
          files: ["**/pkg/**", "**/internal/**", "!**/cmd/compactor/**"]
          deny:
            - pkg: github.com/urfave/cli
              desc: flags belong to cmd/compactor
            - pkg: compactor/cmd
              desc: libraries must not depend on commands
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(store\.FS\.(Remove|DeleteFiles|TryDelete)|trash\.Trash\.(Move|Purge))$
          msg: delete a table's files through gc.otherUsers, which asks who else needs them
        - pattern: ^(table\.(WithRowFilter|(Table|Transaction)\.(Delete|Overwrite|OverwriteTable|RewriteDataFiles)|Scan\.ReadTasks)|(exprs|substrait)\..*)$
          msg: the binary lacks the Substrait functions with which iceberg-go filters rows; see package nosubstrait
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
        linters: [wrapcheck, unparam, gocritic]
        # Tests report errors instead of wrapping them.
      - path: internal/(catalog/ownership|commit|gc|step|trash)/.*_test\.go
        linters: [contextcheck]
        # A fixture takes its context through WithContext, and verifies results after that context has ended.
      - linters: [contextcheck]
        text: "(CanCopy|CreateWriter)` should pass"
        # A store.FS is bound to its context, from which these methods derive that of the backend.
      - path: internal/testing/testenv/
        linters: [wrapcheck]
        # Errors in the test harness get their context from t.Fatalf.
      - path: cmd/compactor/main\.go
        linters: [forbidigo]
        text: os\.Exit
        # Only main may exit the process.
      - path: _test\.go|internal/testing/
        linters: [forbidigo]
        text: nosubstrait
      - path: _test\.go|internal/(testing|store|trash)/|internal/gc/(otherusers_delete|delete)\.go|internal/catalog/metastore/commit\.go|cmd/compactor/internal/doctor/|pkg/rewrite/fileio\.go
        linters: [forbidigo]
        text: gc\.otherUsers
        # These implement deletes, or delete only probes, records and the outputs of a commit that was not applied.
formatters:
  enable: [gofmt, gci]
  settings:
    gci:
      sections: [standard, default, localmodule]
