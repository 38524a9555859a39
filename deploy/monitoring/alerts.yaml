# Alert rules for Prometheus. `critical` means that clients are affected or data is at risk now;
# `warning` means that they will be if nothing is done. Each `action` says what to do first, and
# `runbook` where to read on.

groups:
  - name: drey
    rules:
      # Health
      - alert: DreyNodeDown
        expr: up{job="drey"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: >-
            Start the node again with the same flags. If its disk or machine is gone, remove the member and have a
            new one join. The cluster works as long as a majority of its members is up.
          runbook: docs/failures.md#a-node-or-its-machine-died

      - alert: DreyNotReady
        expr: drey_ready{job="drey"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve clients"
          action: >-
            Run `drey cluster` on this node: it names the members that cannot be reached. Start enough of them for a
            majority. Restarting this node does not help.
          runbook: docs/failures.md#a-node-reaches-no-majority

      - alert: DreyGroupWithoutLeader
        expr: max by (group) (drey_has_leader{job="drey"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "group {{ $labels.group }} has no leader: its buckets cannot be read or written"
          action: Start the members that are down, and check the network between the others.
          runbook: docs/failures.md#a-node-reaches-no-majority

      - alert: DreyMemberUnreachable
        expr: drey_reachable_members{job="drey"} < drey_members{job="drey"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach every member"
          action: >-
            Run `drey cluster` to see which member is missing. If it is up, check the network between the two; if it is
            gone for good, replace it with `drey remove NAME`.
          runbook: docs/failures.md#a-node-or-its-machine-died

      - alert: DreyLeadersChangeOften
        # More than four changes per group. The restart of a node causes two.
        expr: >-
          increase(drey_leader_changes_total{job="drey"}[15m])
          > on (instance) 4 * count by (instance) (drey_has_leader{job="drey"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports frequent leader changes"
          action: >-
            Look for nodes that restart, links that break, disks that hang (DreyLogDiskSlow) and machines without idle
            CPU time.
          runbook: docs/failures.md#a-node-or-its-machine-died

      - alert: DreyReplicasDiffer
        expr: increase(drey_scrub_differences_total{job="drey"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found replicas that differ"
          action: >-
            Look for `the replicas of a group differ` in its log. If a majority agrees, the cluster corrects the others
            by itself; otherwise compare them with a backup. Check the disk of the node that was wrong.
          runbook: docs/disks.md#replicas-differ

      # Effects on clients
      - alert: DreyRequestsFail
        expr: >-
          sum(rate(drey_requests_total{job="drey", code=~"no_leader|not_ready|outcome_unknown|deadline_exceeded|overloaded|data_loss|other"}[5m]))
          / sum(rate(drey_requests_total{job="drey"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the operations fail because of the cluster, not the client"
          action: >-
            See which `code` grows in drey_requests_total. `overloaded` is a limit; the others come from a missing
            majority, a slow disk or a broken network.
          runbook: docs/monitoring.md#metrics

      - alert: DreyLogDiskSlow
        # Every write waits for a sync. At one second, the node gives up its leadership.
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(drey_log_sync_duration_seconds_bucket{job="drey"}[5m])))
          > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a sync of the log takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          action: >-
            Find what else uses the disk, or give the log a disk of its own with --log-dir. If the disk hangs, stop the
            node.
          runbook: docs/disks.md#a-disk-hangs

      - alert: DreyNodeLags
        expr: drey_lag_entries{job="drey"} > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind in group {{ $labels.group }}"
          action: >-
            Compare its disk and CPU with those of the other nodes. After a long absence, just wait: the node gets a
            snapshot.
          runbook: docs/failures.md#a-member-lags-after-it-was-away

      # Capacity
      - alert: DreyDiskLow
        expr: drey_disk_free_bytes{job="drey"} < drey_disk_reserve_bytes{job="drey"}
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space"
          action: >-
            Free disk space, or enlarge the file system. The node has given up its leadership. If a majority is as full, writes
            are refused.
          runbook: docs/disks.md#a-disk-is-full

      - alert: DreyDiskFillsUp
        expr: >-
          predict_linear(drey_disk_free_bytes{job="drey"}[6h], 24 * 3600) < drey_disk_reserve_bytes{job="drey"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within a day"
          action: Enlarge the file system, or delete data. drey_bucket_bytes shows the largest buckets.
          runbook: docs/disks.md#a-disk-is-full

      - alert: DreyBackupLate
        expr: drey_backup_age_seconds{job="drey"} > 60 unless drey_backup_late{job="drey"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the backup lacks the writes of the last {{ $value | humanizeDuration }}, as {{ $labels.instance }} sees it"
          action: "`drey backup status` and the metric drey_backup_problem say why."
          runbook: docs/backups.md#a-backup-is-late

      - alert: DreyBackupFails
        expr: drey_backup_problem{job="drey"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the backup has a problem: {{ $labels.why }}"
          action: Mend the cause. The cluster tries again by itself.
          runbook: docs/backups.md#a-backup-is-late

      - alert: DreyBackupVerificationFails
        expr: drey_backup_verification_failed{job="drey"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: the last verification of the backup has failed
          action: "`drey backup status` says why."
          runbook: docs/backups.md#a-backup-is-late

      - alert: DreyStandbyLags
        expr: drey_findings{job="drey", kind="lagging_standby"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a standby region lags or is out of reach, as {{ $labels.instance }} sees it"
          action: "Check the link between the regions. `drey cluster` says what a forced promotion would lose."
          runbook: docs/standby.md#the-lag

      - alert: DreyLimitReached
        # The limits of log lines do not affect clients.
        expr: sum by (instance, limit) (rate(drey_limit_refused_total{job="drey", limit!~"log_.*"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses or delays {{ $value | humanize }} calls a second: {{ $labels.limit }}"
          action: Find the busiest client with `drey node`, or raise the limit with its flag.
          runbook: docs/overload.md#calls-fail-with-overloaded

      - alert: DreyConnectionsNearLimit
        expr: >-
          drey_limit_used{job="drey", limit=~"connections_clients|connections_peers|open_files"}
          / drey_limit_max{job="drey"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.limit }}"
          action: Close idle clients, spread them over the nodes, or raise the limit.
          runbook: docs/overload.md#connections-are-refused

      - alert: DreyWritesWillStop
        expr: drey_write_limits_near{job="drey"} + drey_write_limits_reached{job="drey"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near or at its limit {{ $labels.limit }}, which stops writes"
          action: "`drey cluster` names the node or the bucket, and the next step."
          runbook: docs/findings.md#findings

      - alert: DreyCredentialExpires
        expr: drey_findings{job="drey", kind=~"certificate_ends|token_ends"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or a token in use there, expires soon"
          action: "`drey cluster` names it. Renew the certificate, or run `drey token update NAME --expires TIME`."
          runbook: docs/security.md#expiry

      - alert: DreyIssuerKeysStale
        expr: drey_findings{job="drey", kind="issuer_keys"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot refresh the keys of an issuer, so a withdrawn key may still log in"
          action: "`drey issuer ls` on that node says why. Mend the key file, or the way to the issuer."
          runbook: docs/issuers.md#keys
