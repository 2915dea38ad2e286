# Prometheus alerting rules. The durations suit a job that runs at least daily.
# See docs/reference/metrics.md for the metrics and alerts_test.yaml for
# examples of when each rule fires.
groups:
  - name: compactor
    rules:
      - alert: CompactorNeedsAttention
        # Row verification failed (12), a commit's outcome is unknown (5), or a
        # commit conflicted with a writer that does not acquire the claim (4).
        # A table's exit code outlasts runs on other tables.
        expr: >-
          compactor_run_exit_code == 12 or compactor_run_exit_code == 5 or compactor_run_exit_code == 4
          or max without (table) (compactor_table_exit_code == 12 or compactor_table_exit_code == 5 or compactor_table_exit_code == 4)
        labels: {severity: page}
        annotations:
          summary: "compactor exited with code {{ $value }}: read its report before the next run"
      - alert: CompactorFoundBrokenTable
        expr: compactor_check_table_broken == 1
        labels: {severity: page}
        annotations:
          summary: "table {{ $labels.table }} is broken: run compactor check for the fixes"
      - alert: CompactorCannotCheckTable
        # Two daily checks in a row failed or were incomplete.
        expr: compactor_check_table_unchecked == 1
        for: 26h
        labels: {severity: ticket}
        annotations:
          summary: "table {{ $labels.table }} could not be checked for more than a day"
      - alert: CompactorDidNotCheck
        # The daily check does not run, fails to start or is interrupted.
        expr: time() - compactor_check_all_timestamp_seconds > 129600
        labels: {severity: ticket}
        annotations:
          summary: "compactor check --all has not finished in 36 hours"
      - alert: CompactorNeverChecked
        expr: absent(compactor_check_all_timestamp_seconds)
        for: 36h
        labels: {severity: ticket}
        annotations:
          summary: "no compactor check --all has been reported: schedule it daily"
      - alert: CompactorDidNotRun
        expr: time() - compactor_last_run_timestamp_seconds > 129600
        labels: {severity: ticket}
        annotations:
          summary: "compactor has not finished a run in 36 hours"
      - alert: CompactorHasNoMetrics
        # Either no run has finished, or its metrics are not being collected.
        expr: absent(compactor_last_run_timestamp_seconds)
        for: 26h
        labels: {severity: ticket}
        annotations:
          summary: "compactor has reported no metrics for more than a day"
      - alert: CompactorHasNotSucceeded
        expr: time() - compactor_last_success_timestamp_seconds > 259200
        labels: {severity: ticket}
        annotations:
          summary: "compactor has not succeeded in three days"
      - alert: CompactorNeverSucceeded
        expr: compactor_last_run_timestamp_seconds unless compactor_last_success_timestamp_seconds
        for: 50h
        labels: {severity: ticket}
        annotations:
          summary: "compactor has run but has never succeeded"
      - alert: CompactorTableFails
        expr: compactor_table_exit_code > 0
        for: 50h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.table }} has been failing for two days (exit code {{ $value }})"
      - alert: CompactorDeletesFail
        expr: compactor_deletes{result="failed"} > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} files could not be deleted"
      - alert: CompactorLosesClaims
        expr: compactor_claims_lost > 0
        for: 50h
        labels: {severity: ticket}
        annotations:
          summary: "claims were lost in every run for two days: check the connection to PostgreSQL and look for process pauses"
      - alert: CompactorTablesHaveOtherWriters
        # This is expected if some writers cannot acquire the claim. Otherwise,
        # a writer is misconfigured.
        expr: compactor_foreign_commits > 0
        for: 50h
        labels: {severity: ticket}
        annotations:
          summary: "writers have been committing without the claim for two days ({{ $value }} in the last run)"
      - alert: CompactorFallsBehind
        # Raise --max-duration, run more often, or process more tables in
        # parallel.
        expr: compactor_groups_left + ignoring(status) compactor_tables{status="deferred"} > 0
        for: 98h
        labels: {severity: ticket}
        annotations:
          summary: "compactor has had a backlog for four days (remaining file groups and tables: {{ $value }})"
      - alert: CompactorTableIsBehind
        expr: compactor_table_behind == 1
        for: 98h
        labels: {severity: ticket}
        annotations:
          summary: "no run has finished {{ $labels.table }} for four days: raise --max-duration, or run more often"
      - alert: CompactorRetentionIsNotMet
        # The policy ttl or compact.apply_deletes_every should have removed rows
        # long ago. More time for the runs rarely helps.
        expr: max by (table) (compactor_table_overdue == 1 or compactor_check_table_overdue == 1)
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.table }} keeps rows past their retention: run compactor check for the cause and the fix"
      - alert: CompactorNeglectsTable
        # The table has the property compactor.disabled or files in Avro or ORC,
        # or its min_partition_idle exceeds its snapshot retention. To silence
        # it, set "disabled: true" for the table in compactor's configuration.
        expr: compactor_table_neglected_files >= 100
        for: 7d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.table }} has not been compacted for a week and has {{ $value }} small files: run compactor inspect"
