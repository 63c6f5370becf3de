# Alerts for Prometheus. What each means, and what to do, is in docs/reference/monitoring.md.
# Each has a test in alerts.test.yaml.
#
# A counter with labels appears with the value 1, which `increase` does not see: `X > 0 unless X offset 10m` catches that first event.
groups:
  - name: waybill
    rules:
      - alert: WaybillNodeDown
        expr: up{job="waybill"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"
      - alert: WaybillReplicaHalted
        expr: waybill_replicas_halted_total > 0
        annotations:
          summary: "A replica of {{ $labels.instance }} has halted permanently"
      - alert: WaybillEquivocation
        expr: waybill_pbft_equivocations_total > 0
        annotations:
          summary: "{{ $labels.instance }} has proof that a replica signed conflicting votes"
      - alert: WaybillPayloadsLost
        expr: waybill_connector_lost_payloads_total > 0 or increase(waybill_connector_corrupt_payloads_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} has missing or corrupt payloads"
      - alert: WaybillBatchesLost
        expr: waybill_missing_batches{state="lost"} > 0
        annotations:
          summary: "{{ $value }} batches sent by the organisation of {{ $labels.instance }} are lost: `waybill payload lost` lists them"
      - alert: WaybillBatchesMissing
        expr: waybill_problem{kind="payloads-missing"} == 1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} lacks batches of its organisation, and cannot reach the nodes that may have them"
      - alert: WaybillStoreFailing
        expr: waybill_connector_store_failing == 1
        for: 1m
        annotations:
          summary: "The {{ $labels.store }} of {{ $labels.instance }} is failing: see /readyz"
      - alert: WaybillKeyLost
        expr: increase(waybill_connector_lost_keys_total[10m]) > 0 or (waybill_connector_lost_keys_total > 0 unless waybill_connector_lost_keys_total offset 10m)
        annotations:
          summary: "Node {{ $labels.node }} has no key for a sealed batch"
      - alert: WaybillWrongPayloads
        expr: increase(waybill_connector_wrong_payloads_total[10m]) > 0 or (waybill_connector_wrong_payloads_total > 0 unless waybill_connector_wrong_payloads_total offset 10m)
        annotations:
          summary: "Node {{ $labels.node }} serves payloads that do not match their commitments"
      - alert: WaybillRewriteRefused
        expr: waybill_cleaner_refused_batches_total > 0
        annotations:
          summary: "{{ $labels.sender }} has changed a batch beyond what compaction allows; {{ $labels.instance }} keeps its earlier copy"
      - alert: WaybillCannotPull
        expr: increase(waybill_connector_pull_failures_total{kind!="behind"}[10m]) > 0
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} cannot pull payloads from node {{ $labels.node }}"
      - alert: WaybillViewChanges
        expr: increase(waybill_pbft_view_changes_total[10m]) > 5
        for: 10m
        annotations:
          summary: "Node {{ $labels.left }} keeps being replaced as primary"
      - alert: WaybillTransactionContradicted
        expr: increase(waybill_txn_contradictions_total[1h]) > 0
        annotations:
          summary: "A transaction was committed after a partition had aborted it: the log of {{ $labels.instance }} names both"
      - alert: WaybillDiskSlow
        expr: waybill_journal_sync_seconds{quantile="0.99"} > 0.1
        for: 10m
        annotations:
          summary: "The disk of {{ $labels.instance }} syncs slowly, which delays every commit"
      - alert: WaybillDiskFills
        expr: waybill_disk_usable_bytes < 0.1 * waybill_disk_total_bytes
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
      - alert: WaybillBackupFails
        expr: waybill_backup_result{result="complete"} == 0
        for: 30m
        annotations:
          summary: "The last backup of {{ $labels.instance }} has failed or is incomplete: see `waybill status`"
      - alert: WaybillBackupOld
        expr: waybill_backup_age_seconds > 2 * 24 * 3600
        annotations:
          summary: "The last backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
      - alert: WaybillCertificateExpires
        expr: waybill_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        annotations:
          summary: "The certificate for {{ $labels.of }} of {{ $labels.instance }} expires soon"
      - alert: WaybillCrlExpires
        expr: (waybill_crl_renewal_timestamp_seconds > 0) < time()
        annotations:
          summary: "A revocation list of {{ $labels.instance }} is nearly or already overdue"
      - alert: WaybillNotReady
        expr: waybill_ready == 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} is not ready: see /readyz"
      - alert: WaybillNeedsOperator
        expr: waybill_problem{kind=~"stalled|time-doubted|ledger-time|blocks-lost|needs-takeover|left-out|two-successors|removed"} == 1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}: see /readyz"
      - alert: WaybillClockOff
        expr: abs(waybill_clock_offset_seconds) > 10
        for: 1m
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} s off the median of the organisations"
      - alert: WaybillPeerClockOff
        expr: abs(waybill_peer_clock_offset_seconds + on (job, instance) group_left waybill_clock_offset_seconds) > 30
        for: 5m
        annotations:
          summary: "The clock of node {{ $labels.node }} of {{ $labels.organisation }} is {{ $value }} s off the median of the organisations"
      - alert: WaybillPeerAway
        expr: waybill_peer_connected == 0 unless waybill_peer_optional
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} is not connected to node {{ $labels.node }} of {{ $labels.organisation }}"
      - alert: WaybillNoQuorum
        expr: waybill_problem{kind="no-quorum"} == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} cannot reach a quorum of the system ledger"
      - alert: WaybillUnwritable
        expr: count without (partition) (waybill_partition_unwritable) > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} cannot write to {{ $labels.topic }}, which waits for node {{ $labels.node }} of {{ $labels.organisation }}"
      - alert: WaybillTaskFails
        expr: waybill_problem{kind="tasks-failed"} == 1
        for: 2m
        annotations:
          summary: "A background task of {{ $labels.instance }} keeps failing"
      - alert: WaybillUnderReplicated
        expr: waybill_under_replicated_partitions > 0
        for: 10m
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} have a replica that is not in sync"
      - alert: WaybillVersionsDiffer
        expr: waybill_peer_info unless on (job, instance, version) waybill_build_info
        for: 1d
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.organisation }} runs release {{ $labels.version }}, and {{ $labels.instance }} runs another"
      - alert: WaybillPartnerBehind
        expr: waybill_partner_backlog_seconds > 15 * 60
        for: 5m
        annotations:
          summary: "{{ $labels.partner }} has not fetched records of {{ $labels.topic }} for {{ $value | humanizeDuration }}"
      - alert: WaybillGroupLags
        expr: waybill_group_lag_seconds > 15 * 60
        for: 5m
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
      - alert: WaybillAuditLinesLost
        expr: increase(waybill_audit_lines_lost_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
      - alert: WaybillAlertRaised
        expr: increase(waybill_alerts_total[10m]) > 0 or (waybill_alerts_total > 0 unless waybill_alerts_total offset 10m)
        annotations:
          summary: "{{ $labels.instance }} has raised an alert of kind {{ $labels.kind }}: `waybill alerts` shows it"
