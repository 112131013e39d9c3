# Alerting rules for Prometheus 2.10 or newer: list this file under `rule_files`.
# The name of a scrape job must begin with keymesh. Clusters must differ in their job, or in the
# target label `cluster`. docs/troubleshooting.md explains each alert.
# Each runbook_url begins with the external label `runbook_base`; see prometheus.yaml. Without that
# label, it is a path in the KeyMesh package.

groups:
  - name: keymesh
    rules:
      - alert: KeyMeshNodeDown
        expr: up{job=~"keymesh.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshnodedown'
          summary: "Prometheus cannot scrape {{ $labels.instance }}"

      - alert: KeyMeshClusterMissing
        # Service discovery drops the targets of deleted pods, so `up` ends instead of becoming 0.
        expr: >-
          count by (job, cluster) (max_over_time(up{job=~"keymesh.*"}[1d]))
          unless count by (job, cluster) (up{job=~"keymesh.*"})
        for: 2m
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshclustermissing'
          summary: "Prometheus no longer finds any node of the job {{ $labels.job }}"

      - alert: KeyMeshNodeMissing
        # With --processes, one target reports several nodes.
        expr: >-
          max by (job, cluster) (sum by (job, cluster, instance, process) (keymesh_nodes{state!~"down|removed"}))
          > count by (job, cluster) (keymesh_ready)
          unless on (job, cluster) up == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshnodemissing'
          summary: "Prometheus scrapes fewer than the {{ $value }} nodes of the cluster"

      - alert: KeyMeshNotReady
        expr: keymesh_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshnotready'
          summary: "{{ $labels.instance }} is not ready; see /readyz for the reason"

      - alert: KeyMeshNoLeader
        expr: keymesh_groups_leaderless > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshnoleader'
          summary: "{{ $labels.instance }} knows no leader for {{ $value }} Raft groups"

      - alert: KeyMeshDegraded
        expr: max by (job, cluster) (keymesh_cluster_health) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdegraded'
          summary: "The cluster is not healthy; keymesh status names the cause"

      - alert: KeyMeshDamage
        expr: keymesh_groups_damaged > 0
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdamage'
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas"

      - alert: KeyMeshDamageFound
        expr: increase(keymesh_damage_reports_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdamagefound'
          summary: "{{ $labels.instance }} has found damaged data within an hour"

      - alert: KeyMeshErrors
        expr: >-
          sum by (job, cluster, instance) (rate(keymesh_http_requests_total{status=~"5..", call!~"readyz.*"}[5m]))
          > 0.01 * sum by (job, cluster, instance) (rate(keymesh_http_requests_total[5m]))
          or sum by (job, cluster, instance) (rate(keymesh_request_results_total{code=~"internal|unavailable|timeout|unknown_outcome"}[5m]))
          > 0.01 * sum by (job, cluster, instance) (rate(keymesh_request_results_total[5m]))
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymesherrors'
          summary: "{{ $labels.instance }} fails over 1 % of its requests"

      - alert: KeyMeshOverloaded
        # A few rejections are normal for the KeyMesh client, which adapts its rate to them.
        expr: >-
          sum by (job, cluster, instance) (rate(keymesh_http_requests_total{code="overloaded"}[5m])) > 0
          or sum by (job, cluster, instance) (rate(keymesh_request_results_total{code="overloaded"}[5m]))
          > 0.01 * sum by (job, cluster, instance) (rate(keymesh_request_results_total[5m]))
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshoverloaded'
          summary: "{{ $labels.instance }} is overloaded and rejects requests"

      - alert: KeyMeshDiskFilling
        # The sooner the disk is full, the shorter the time for which its trend must have lasted.
        expr: >-
          (predict_linear(keymesh_disk_room_bytes[1h], 6 * 3600) < 0
          and predict_linear(keymesh_disk_room_bytes[1h] offset 28m, 6 * 3600) < 0
          or predict_linear(keymesh_disk_room_bytes[10m], 3600) < 0
          and predict_linear(keymesh_disk_room_bytes[10m] offset 3m, 3600) < 0
          or predict_linear(keymesh_disk_room_bytes[2m], 1200) < 0)
          and keymesh_disk_level == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdiskfilling'
          summary: "the disk of {{ $labels.instance }} will be almost full within six hours"

      - alert: KeyMeshDiskLow
        expr: keymesh_disk_level > 0
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdisklow'
          summary: "the disk of {{ $labels.instance }} is almost full"

      - alert: KeyMeshHistoryDropped
        expr: increase(keymesh_history_dropped_bytes_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshhistorydropped'
          summary: "{{ $labels.instance }} has dropped history early, because a disk lacked space"

      - alert: KeyMeshSlowDisk
        expr: >-
          histogram_quantile(0.99,
          sum by (job, cluster, instance, le) (rate(keymesh_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshslowdisk'
          summary: "the 99th percentile of disk syncs on {{ $labels.instance }} is {{ $value | humanizeDuration }}"

      - alert: KeyMeshElections
        # Older nodes lack the planned elections and keymesh_logs, and have one log per group.
        expr: >-
          (increase(keymesh_raft_elections_total[10m]) - increase(keymesh_raft_planned_elections_total[10m])
          or increase(keymesh_raft_elections_total[10m]))
          > 3 * (keymesh_logs or keymesh_groups)
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshelections'
          summary: "{{ $labels.instance }} started more than three elections per Raft log in ten minutes"

      - alert: KeyMeshFollowerBehind
        expr: max by (job, cluster, peer) (keymesh_raft_follower_lag_max_entries) > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshfollowerbehind'
          summary: "node {{ $labels.peer }} is {{ $value }} entries behind"

      - alert: KeyMeshClock
        expr: abs(keymesh_clock_offset_seconds) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshclock'
          summary: "the clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"

      - alert: KeyMeshClocksSet
        expr: max by (job, cluster) (max_over_time(keymesh_cluster_time_offset_seconds[1h]) - min_over_time(keymesh_cluster_time_offset_seconds[1h])) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshclocksset'
          summary: "Most clocks were set by {{ $value | humanizeDuration }}; check that they are right"

      - alert: KeyMeshClusterTime
        expr: max by (job, cluster) (abs(keymesh_cluster_time_unrecorded_seconds)) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshclustertime'
          summary: "The clock of the cluster is off by {{ $value | humanizeDuration }}, so dates are refused; see keymesh status"

      - alert: KeyMeshLongPauses
        # Only one scrape shows a pause, and rules may be evaluated less often than that.
        expr: max_over_time(nodejs_eventloop_lag_max_seconds{job=~"keymesh.*"}[5m]) > 0.5
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshlongpauses'
          summary: "{{ $labels.instance }} stalled for {{ $value | humanizeDuration }}"

      - alert: KeyMeshTableFull
        expr: keymesh_tables_full > 0
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshtablefull'
          summary: "{{ $labels.instance }} has {{ $value }} quotas that are used up for some callers; see keymesh status"

      - alert: KeyMeshSessions
        expr: keymesh_group_sessions_kept_max > 8000
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshsessions'
          summary: "a partition on {{ $labels.instance }} has {{ $value }} retry records that were active in the last ten minutes"

      - alert: KeyMeshIdempotencyKeys
        expr: keymesh_group_idempotency_keys_max > 40000
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshidempotencykeys'
          summary: "a partition on {{ $labels.instance }} has {{ $value }} idempotency keys"

      - alert: KeyMeshLogGrowth
        expr: keymesh_log_bytes > 1.5e9
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshloggrowth'
          summary: "the Raft log of {{ $labels.instance }} has {{ $value | humanize1024 }}B"

      - alert: KeyMeshCertificateExpiry
        expr: >-
          keymesh_tls_certificate_expiry_timestamp_seconds - time()
          < clamp_max(keymesh_tls_certificate_lifetime_seconds / 4, 14 * 86400)
          or label_replace(keymesh_tls_client_ca_expiry_timestamp_seconds - time()
          < clamp_max(keymesh_tls_client_ca_lifetime_seconds / 4, 14 * 86400),
          "certificate", "client CA", "", "")
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshcertificateexpiry'
          summary: >-
            the TLS {{ or $labels.certificate "certificate" }} of {{ $labels.instance }}
            expires soon

      - alert: KeyMeshCertificateFiles
        expr: keymesh_tls_reload_failed > 0
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshcertificatefiles'
          summary: "{{ $labels.instance }} cannot use its new TLS files"

      - alert: KeyMeshAuditLog
        expr: keymesh_audit_failing > 0
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshauditlog'
          summary: "{{ $labels.instance }} cannot write its audit log"

      - alert: KeyMeshDiskSlowerThanPeers
        expr: keymesh_disk_slow > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshdiskslowerthanpeers'
          summary: "the disk of {{ $labels.instance }} is much slower than its peers"

      - alert: KeyMeshPacketLoss
        expr: keymesh_packet_loss > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshpacketloss'
          summary: "the network of {{ $labels.instance }} loses packets"

      - alert: KeyMeshCriticalZone
        expr: max by (job, cluster) (keymesh_zones_critical) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshcriticalzone'
          summary: "The loss of one zone would stop partitions; keymesh status names it"

      - alert: KeyMeshChangeBlocked
        expr: max by (job, cluster, work) (max_over_time(keymesh_changes_blocked[1m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshchangeblocked'
          summary: "A {{ $labels.work }} is blocked; keymesh status names the cause"

      - alert: KeyMeshFileDescriptors
        # Each listener refuses connections at its own limit, long before the descriptors run out.
        expr: >-
          process_open_fds{job=~"keymesh.*"} / process_max_fds > 0.8
          or label_replace(keymesh_http_connections / keymesh_http_connections_limit > 0.8,
          "limit", "HTTP connections", "", "")
          or label_replace(keymesh_redis_connections / keymesh_redis_connections_limit > 0.8,
          "limit", "Redis connections", "", "")
          or label_replace(keymesh_peer_links{peer="clients"} / ignoring (peer) keymesh_client_links_limit > 0.8,
          "limit", "client connections", "", "")
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshfiledescriptors'
          summary: >-
            {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its
            {{ or $labels.limit "file descriptors" }}

      - alert: KeyMeshBackupAge
        expr: time() - max by (job, cluster) (keymesh_last_backup_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshbackupage'
          summary: "The cluster has no backup from the last 26 hours"

      - alert: KeyMeshArchiveStopped
        # A continuous backup is recognized by recording its time every minute or two.
        expr: >-
          time() - max by (job, cluster) (keymesh_last_backup_timestamp_seconds) > 300
          and max by (job, cluster) (max_over_time(changes(keymesh_last_backup_timestamp_seconds[15m])[26h:5m])) >= 6
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymesharchivestopped'
          summary: "The continuous backup is over five minutes behind; repair it before the history ends"

      - alert: KeyMeshCopyLag
        expr: time() - max by (job, cluster, prefix) (keymesh_copy_timestamp_seconds) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshcopylag'
          summary: "The copy into {{ $labels.prefix }} is behind or incomplete; check the copier"

      - alert: KeyMeshStandbyLag
        # A node that is cut off from the others reports too much.
        expr: min by (job, cluster) (keymesh_standby_lag_seconds) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshstandbylag'
          summary: "The standby is {{ $value | humanizeDuration }} behind its source; check the copier"

      - alert: KeyMeshStandbyIncomplete
        expr: max by (job, cluster) (keymesh_standby_incomplete) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshstandbyincomplete'
          summary: "The standby has been incomplete for an hour; check the copier"

      - alert: KeyMeshStandbyInterrupted
        expr: max by (job, cluster) (keymesh_standby_info{phase=~"sealed|handing-over|promoting"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          runbook_url: '{{ or $externalLabels.runbook_base "docs" }}/troubleshooting.md#keymeshstandbyinterrupted'
          summary: "A standby command has not finished; see keymesh status"
