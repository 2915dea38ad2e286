# Unit tests for alerts.yaml. Run: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 10m
tests:
  - name: healthy job
    interval: 10m
    input_series:
      - {series: compactor_run_exit_code, values: "0x800"}
      - {series: compactor_last_run_timestamp_seconds, values: "0+600x800"}
      - {series: compactor_last_success_timestamp_seconds, values: "0+600x800"}
      - {series: 'compactor_table_exit_code', values: "0x800"}
      - {series: 'compactor_deletes{result="failed"}', values: "0x800"}
      - {series: 'compactor_deletes{result="left"}', values: "7x800"}
      - {series: compactor_claims_lost, values: "0x800"}
      - {series: compactor_foreign_commits, values: "0x800"}
      - {series: compactor_groups_left, values: "0x800"}
      - {series: 'compactor_tables{status="deferred"}', values: "0x800"}
      - {series: 'compactor_tables{status="done"}', values: "9x800"}
      - {series: 'compactor_table_behind{table="sales.orders"}', values: "1x300 stale _x99 1x400"}
    alert_rule_test:
      - {eval_time: 120h, alertname: CompactorNeedsAttention}
      - {eval_time: 120h, alertname: CompactorDidNotRun}
      - {eval_time: 120h, alertname: CompactorHasNoMetrics}
      - {eval_time: 120h, alertname: CompactorHasNotSucceeded}
      - {eval_time: 120h, alertname: CompactorNeverSucceeded}
      - {eval_time: 120h, alertname: CompactorTableFails}
      - {eval_time: 120h, alertname: CompactorDeletesFail}
      - {eval_time: 120h, alertname: CompactorLosesClaims}
      - {eval_time: 120h, alertname: CompactorTablesHaveOtherWriters}
      - {eval_time: 120h, alertname: CompactorFallsBehind}
      - {eval_time: 120h, alertname: CompactorTableIsBehind}
  - name: persistent failures
    interval: 10m
    input_series:
      - {series: compactor_run_exit_code, values: "4x800"}
      - {series: compactor_last_run_timestamp_seconds, values: "0x800"}
      - {series: 'compactor_table_exit_code{table="sales.orders"}', values: "4x800"}
      - {series: 'compactor_deletes{result="failed"}', values: "3x800"}
      - {series: compactor_claims_lost, values: "1x800"}
      - {series: compactor_foreign_commits, values: "2x800"}
      - {series: compactor_groups_left, values: "9 0x800"}
      - {series: 'compactor_tables{status="deferred"}', values: "0 5x800"}
      - {series: 'compactor_table_behind{table="sales.events"}', values: "1x800"}
    alert_rule_test:
      - eval_time: 99h
        alertname: CompactorTableIsBehind
        exp_alerts:
          - exp_labels: {severity: ticket, table: sales.events}
            exp_annotations: {summary: "no run has finished sales.events for four days: raise --max-duration, or run more often"}
      - eval_time: 10m
        alertname: CompactorNeedsAttention
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "compactor exited with code 4: read its report before the next run"}
      - {eval_time: 36h, alertname: CompactorDidNotRun}
      - eval_time: 37h
        alertname: CompactorDidNotRun
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor has not finished a run in 36 hours"}
      - {eval_time: 40h, alertname: CompactorNeverSucceeded}
      - eval_time: 51h
        alertname: CompactorNeverSucceeded
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor has run but has never succeeded"}
      - {eval_time: 49h, alertname: CompactorTableFails}
      - eval_time: 51h
        alertname: CompactorTableFails
        exp_alerts:
          - exp_labels: {severity: ticket, table: sales.orders}
            exp_annotations: {summary: "sales.orders has been failing for two days (exit code 4)"}
      - eval_time: 10m
        alertname: CompactorDeletesFail
        exp_alerts:
          - exp_labels: {severity: ticket, result: failed}
            exp_annotations: {summary: "3 files could not be deleted"}
      - eval_time: 51h
        alertname: CompactorLosesClaims
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "claims were lost in every run for two days: check the connection to PostgreSQL and look for process pauses"}
      - {eval_time: 49h, alertname: CompactorTablesHaveOtherWriters}
      - eval_time: 51h
        alertname: CompactorTablesHaveOtherWriters
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "writers have been committing without the claim for two days (2 in the last run)"}
      - {eval_time: 97h, alertname: CompactorFallsBehind}
      - eval_time: 99h
        alertname: CompactorFallsBehind
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor has had a backlog for four days (remaining file groups and tables: 5)"}
  - name: no recent success
    interval: 10m
    input_series:
      - {series: compactor_last_run_timestamp_seconds, values: "0+600x800"}
      - {series: compactor_last_success_timestamp_seconds, values: "0x800"}
    alert_rule_test:
      - {eval_time: 72h, alertname: CompactorHasNotSucceeded}
      - eval_time: 73h
        alertname: CompactorHasNotSucceeded
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor has not succeeded in three days"}
  - name: no metrics
    interval: 10m
    input_series:
      - {series: up, values: "1x800"}
    alert_rule_test:
      - {eval_time: 25h, alertname: CompactorHasNoMetrics}
      - eval_time: 27h
        alertname: CompactorHasNoMetrics
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor has reported no metrics for more than a day"}
      - {eval_time: 35h, alertname: CompactorNeverChecked}
      - eval_time: 37h
        alertname: CompactorNeverChecked
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "no compactor check --all has been reported: schedule it daily"}
  - name: broken table
    interval: 10m
    input_series:
      - {series: compactor_check_table_broken, values: "0x12"}
      - {series: 'compactor_check_table_broken{table="a.b"}', values: "1x12"}
    alert_rule_test:
      - eval_time: 1h
        alertname: CompactorFoundBrokenTable
        exp_alerts:
          - exp_labels: {severity: page, table: a.b}
            exp_annotations: {summary: "table a.b is broken: run compactor check for the fixes"}
  - name: only single tables are checked
    interval: 10m
    input_series:
      - {series: compactor_check_timestamp_seconds, values: "0+600x300"}
      - {series: compactor_check_all_timestamp_seconds, values: "0x300"}
    alert_rule_test:
      - {eval_time: 35h, alertname: CompactorDidNotCheck}
      - {eval_time: 37h, alertname: CompactorNeverChecked}
      - eval_time: 37h
        alertname: CompactorDidNotCheck
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations: {summary: "compactor check --all has not finished in 36 hours"}
  - name: unchecked tables
    interval: 10m
    input_series:
      - {series: compactor_check_table_unchecked, values: "0x300"}
      - {series: 'compactor_check_table_unchecked{table="a.once"}', values: "1x144"}
      - {series: 'compactor_check_table_unchecked{table="a.b"}', values: "1x300"}
    alert_rule_test:
      - eval_time: 27h
        alertname: CompactorCannotCheckTable
        exp_alerts:
          - exp_labels: {severity: ticket, table: a.b}
            exp_annotations: {summary: "table a.b could not be checked for more than a day"}
  - name: a run on another table follows a halt
    interval: 10m
    input_series:
      - {series: compactor_run_exit_code, values: "12 0x12"}
      - {series: 'compactor_table_exit_code{table="a.b"}', values: "12x12"}
    alert_rule_test:
      - eval_time: 1h
        alertname: CompactorNeedsAttention
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "compactor exited with code 12: read its report before the next run"}
  - name: small files stay
    interval: 5m
    input_series:
      - {series: compactor_table_neglected_files, values: "0x2200"}
      - {series: 'compactor_table_neglected_files{table="a.forgotten"}', values: "500x2200"}
      - {series: 'compactor_table_neglected_files{table="a.few"}', values: "20x2200"}
      - {series: 'compactor_table_neglected_files{table="a.paused"}', values: "500x864 stale"}
      - {series: 'compactor_table_disabled{table="a.on_purpose"}', values: "1x2200"}
      - {series: compactor_small_files_left, values: "9000+10x2200"}
    alert_rule_test:
      - {eval_time: 167h, alertname: CompactorNeglectsTable}
      - eval_time: 169h
        alertname: CompactorNeglectsTable
        exp_alerts:
          - exp_labels: {severity: ticket, table: a.forgotten}
            exp_annotations: {summary: "a.forgotten has not been compacted for a week and has 500 small files: run compactor inspect"}
  - name: rows stay past their retention
    interval: 5m
    input_series:
      - {series: compactor_table_overdue, values: "0x24"}
      - {series: compactor_check_table_overdue, values: "0x24"}
      - {series: 'compactor_table_overdue{table="a.old_spec"}', values: "1x12 stale"}
      - {series: 'compactor_check_table_overdue{table="a.old_spec"}', values: "1x12 stale"}
    alert_rule_test:
      - eval_time: 30m
        alertname: CompactorRetentionIsNotMet
        exp_alerts:
          - exp_labels: {severity: ticket, table: a.old_spec}
            exp_annotations: {summary: "a.old_spec keeps rows past their retention: run compactor check for the cause and the fix"}
      - {eval_time: 2h, alertname: CompactorRetentionIsNotMet}
