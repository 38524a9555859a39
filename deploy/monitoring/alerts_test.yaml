# Tests of the alerts: each fires on its condition, and none fires for a healthy node.

rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: everything is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="drey", instance="a"}', values: 0x480}
      - {series: 'drey_ready{job="drey", instance="a"}', values: 0x480}
      - {series: 'drey_has_leader{job="drey", instance="a", group="1"}', values: 0x480}
      - {series: 'drey_reachable_members{job="drey", instance="a"}', values: 2x480}
      - {series: 'drey_members{job="drey", instance="a"}', values: 3x480}
      - {series: 'drey_leader_changes_total{job="drey", instance="a"}', values: 0+1x480}
      - {series: 'drey_scrub_differences_total{job="drey", instance="a"}', values: 0+1x480}
      - {series: 'drey_requests_total{job="drey", instance="a", code="ok"}', values: 0+95x480}
      - {series: 'drey_requests_total{job="drey", instance="a", code="no_leader"}', values: 0+5x480}
      - {series: 'drey_log_sync_duration_seconds_bucket{job="drey", instance="a", le="0.25"}', values: 0+90x480}
      - {series: 'drey_log_sync_duration_seconds_bucket{job="drey", instance="a", le="0.5"}', values: 0+100x480}
      - {series: 'drey_log_sync_duration_seconds_bucket{job="drey", instance="a", le="+Inf"}', values: 0+100x480}
      - {series: 'drey_lag_entries{job="drey", instance="a", group="1"}', values: 2000x480}
      # The disk is full after 480 minutes, and below its reserve shortly before.
      - {series: 'drey_disk_free_bytes{job="drey", instance="a"}', values: 480-1x480}
      - {series: 'drey_disk_reserve_bytes{job="drey", instance="a"}', values: 10x480}
      - {series: 'drey_limit_refused_total{job="drey", instance="a", limit="calls"}', values: 0+100x480}
      - {series: 'drey_backup_age_seconds{job="drey", instance="a"}', values: 0+60x480}
      - {series: 'drey_backup_verification_failed{job="drey", instance="a"}', values: 1x480}
      - {series: 'drey_findings{job="drey", instance="a", kind="lagging_standby"}', values: 1x480}
      - {series: 'drey_backup_problem{job="drey", instance="a", why="the backup destination is full"}', values: 1x480}
      - {series: 'drey_limit_used{job="drey", instance="a", limit="open_files"}', values: 95x480}
      - {series: 'drey_limit_max{job="drey", instance="a", limit="open_files"}', values: 100x480}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 475m
        exp_samples:
          - {labels: '{alertname="DreyBackupFails"}', value: 1}
          - {labels: '{alertname="DreyBackupLate"}', value: 1}
          - {labels: '{alertname="DreyBackupVerificationFails"}', value: 1}
          - {labels: '{alertname="DreyConnectionsNearLimit"}', value: 1}
          - {labels: '{alertname="DreyDiskFillsUp"}', value: 1}
          - {labels: '{alertname="DreyDiskLow"}', value: 1}
          - {labels: '{alertname="DreyGroupWithoutLeader"}', value: 1}
          - {labels: '{alertname="DreyLeadersChangeOften"}', value: 1}
          - {labels: '{alertname="DreyLimitReached"}', value: 1}
          - {labels: '{alertname="DreyLogDiskSlow"}', value: 1}
          - {labels: '{alertname="DreyMemberUnreachable"}', value: 1}
          - {labels: '{alertname="DreyNodeDown"}', value: 1}
          - {labels: '{alertname="DreyNodeLags"}', value: 1}
          - {labels: '{alertname="DreyNotReady"}', value: 1}
          - {labels: '{alertname="DreyReplicasDiffer"}', value: 1}
          - {labels: '{alertname="DreyRequestsFail"}', value: 1}
          - {labels: '{alertname="DreyStandbyLags"}', value: 1}

  - name: a healthy node, with the refusals and the changes of leaders that are normal
    interval: 1m
    input_series:
      - {series: 'up{job="drey", instance="a"}', values: 1x480}
      - {series: 'drey_ready{job="drey", instance="a"}', values: 1x480}
      - {series: 'drey_has_leader{job="drey", instance="a", group="1"}', values: 1x480}
      - {series: 'drey_reachable_members{job="drey", instance="a"}', values: 3x480}
      - {series: 'drey_members{job="drey", instance="a"}', values: 3x480}
      - {series: 'drey_leader_changes_total{job="drey", instance="a"}', values: 1x470 3x10}
      - {series: 'drey_scrub_differences_total{job="drey", instance="a"}', values: 0x480}
      - {series: 'drey_requests_total{job="drey", instance="a", code="ok"}', values: 0+100x480}
      - {series: 'drey_requests_total{job="drey", instance="a", code="condition_failed"}', values: 0+20x480}
      - {series: 'drey_log_sync_duration_seconds_bucket{job="drey", instance="a", le="0.25"}', values: 0+100x480}
      - {series: 'drey_log_sync_duration_seconds_bucket{job="drey", instance="a", le="+Inf"}', values: 0+100x480}
      - {series: 'drey_lag_entries{job="drey", instance="a", group="1"}', values: 20x480}
      - {series: 'drey_disk_free_bytes{job="drey", instance="a"}', values: 1000x480}
      - {series: 'drey_disk_reserve_bytes{job="drey", instance="a"}', values: 10x480}
      - {series: 'drey_limit_refused_total{job="drey", instance="a", limit="log_lines"}', values: 0+100x480}
      - {series: 'drey_backup_age_seconds{job="drey", instance="a"}', values: 4x480}
      - {series: 'drey_limit_used{job="drey", instance="a", limit="open_files"}', values: 50x480}
      - {series: 'drey_limit_max{job="drey", instance="a", limit="open_files"}', values: 100x480}
    promql_expr_test:
      - {expr: count(ALERTS), eval_time: 475m}

  - name: a certificate and a token expire soon
    interval: 1m
    input_series:
      - {series: 'drey_findings{job="drey", instance="a", kind="certificate_ends"}', values: 1x10}
      - {series: 'drey_findings{job="drey", instance="a", kind="token_ends"}', values: 1x10}
      - {series: 'drey_findings{job="drey", instance="b", kind="token_ends"}', values: 0x10}
      - {series: 'drey_findings{job="drey", instance="b", kind="no_backup"}', values: 1x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DreyCredentialExpires", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{instance="a"}', value: 2}

  - name: the indexes of one node near their limit, and then reach it
    interval: 1m
    input_series:
      - {series: 'drey_write_limits_near{job="drey", instance="a", limit="index_bytes"}', values: 1x3 0x12}
      - {series: 'drey_write_limits_reached{job="drey", instance="a", limit="index_bytes"}', values: 0x3 1x12}
    promql_expr_test:
      - expr: count by (limit) (ALERTS{alertname="DreyWritesWillStop", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{limit="index_bytes"}', value: 1}

  - name: one node cannot refresh the keys of an issuer
    interval: 1m
    input_series:
      - {series: 'drey_findings{job="drey", instance="a", kind="issuer_keys"}', values: 1x15}
      - {series: 'drey_findings{job="drey", instance="b", kind="issuer_keys"}', values: 1x3 0x12}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DreyIssuerKeysStale", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{instance="a"}', value: 1}
