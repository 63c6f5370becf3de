# Alerts for Prometheus. What each means, and what to do, is in docs/operations/monitoring.md.
groups:
  - name: waybill
    rules:
      - alert: WaybillNodeDown
        expr: up{job="waybill"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: WaybillReplicaHalted
        expr: waybill_replicas_halted_total > 0
        annotations:
          summary: "A replica of {{ $labels.instance }} has stopped for good"
      - alert: WaybillEquivocation
        expr: waybill_pbft_equivocations_total > 0
        annotations:
          summary: "{{ $labels.instance }} has proof that a replica signed two contents for one place"
      - alert: WaybillPayloadsLost
        expr: waybill_connector_lost_payloads_total > 0 or increase(waybill_connector_corrupt_payloads_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} cannot serve payloads that it has kept"
      - alert: WaybillKeyLost
        expr: increase(waybill_connector_lost_keys_total[10m]) > 0
        annotations:
          summary: "Node {{ $labels.node }} has no key for a sealed batch"
      - alert: WaybillWrongPayloads
        expr: increase(waybill_connector_wrong_payloads_total[10m]) > 0
        annotations:
          summary: "Node {{ $labels.node }} serves other bytes than it has sent"
      - alert: WaybillRewriteRefused
        expr: waybill_cleaner_refused_batches_total > 0
        annotations:
          summary: "{{ $labels.sender }} has changed a batch in more than compaction allows; {{ $labels.instance }} keeps its earlier copy"
      - alert: WaybillCannotPull
        expr: increase(waybill_connector_pull_failures_total{kind!="behind"}[10m]) > 0
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} gets no payloads from node {{ $labels.node }}"
      - alert: WaybillViewChanges
        expr: increase(waybill_pbft_view_changes_total[10m]) > 5
        for: 10m
        annotations:
          summary: "Partitions leave node {{ $labels.left }} as their primary again and again"
      - alert: WaybillTransactionContradicted
        expr: increase(waybill_txn_contradictions_total[1h]) > 0
        annotations:
          summary: "A transaction was committed after a partition had aborted it: the log of {{ $labels.instance }} names both"
      - alert: WaybillDiskSlow
        expr: waybill_journal_sync_seconds{quantile="0.99"} > 0.1
        for: 10m
        annotations:
          summary: "The disk of {{ $labels.instance }} takes long to sync, and each commit waits for it"
      - alert: WaybillDiskFills
        expr: waybill_disk_usable_bytes < 0.1 * waybill_disk_total_bytes
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
      - alert: WaybillCertificateExpires
        expr: waybill_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        annotations:
          summary: "The certificate for {{ $labels.of }} of {{ $labels.instance }} expires soon"
