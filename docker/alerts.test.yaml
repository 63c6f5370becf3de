# Checks when each alert of alerts.yaml fires and when it does not: promtool test rules docker/alerts.test.yaml
# Samples are one minute apart. `_` is a missing one, `1x5` is 1 and five more of it, `0+60x30` rises by 60 thirty times.
rule_files: [alerts.yaml]

tests:
  - interval: 1m
    input_series:
      - series: 'up{instance="acme", job="waybill"}'
        values: 1 1 0x5
    alert_rule_test:
      - {alertname: WaybillNodeDown, eval_time: 2m, exp_alerts: []}
      - alertname: WaybillNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "acme is down or unreachable"}

  - interval: 1m
    input_series:
      - series: 'waybill_replicas_halted_total{instance="acme", job="waybill"}'
        values: _ _ 1
    alert_rule_test:
      - {alertname: WaybillReplicaHalted, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillReplicaHalted
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "A replica of acme has halted permanently"}

  - interval: 1m
    input_series:
      - series: 'waybill_pbft_equivocations_total{instance="acme", job="waybill"}'
        values: _ _ 1
    alert_rule_test:
      - {alertname: WaybillEquivocation, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillEquivocation
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "acme has proof that a replica signed conflicting votes"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_lost_payloads_total{instance="acme", job="waybill", store="outbox"}'
        values: 0 0 3
    alert_rule_test:
      - {alertname: WaybillPayloadsLost, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillPayloadsLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, store: outbox}
            exp_annotations: {summary: "acme has missing or corrupt payloads"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_corrupt_payloads_total{instance="acme", job="waybill", store="inbox"}'
        values: 0 0 1x20
    alert_rule_test:
      - {alertname: WaybillPayloadsLost, eval_time: 15m, exp_alerts: []}
      - alertname: WaybillPayloadsLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, store: inbox}
            exp_annotations: {summary: "acme has missing or corrupt payloads"}

  - interval: 1m
    input_series:
      - series: 'waybill_missing_batches{instance="acme", job="waybill", state="lost"}'
        values: 0 0 3
    alert_rule_test:
      - {alertname: WaybillBatchesLost, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillBatchesLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, state: lost}
            exp_annotations: {summary: "3 batches sent by the organisation of acme are lost: `waybill payload lost` lists them"}

  - interval: 1m
    input_series:
      - series: 'waybill_problem{instance="acme", job="waybill", kind="payloads-missing"}'
        values: 0 1x15
    alert_rule_test:
      - {alertname: WaybillBatchesMissing, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillBatchesMissing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: payloads-missing}
            exp_annotations: {summary: "acme lacks batches of its organisation, and cannot reach the nodes that may have them"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_store_failing{instance="acme", job="waybill", store="outbox"}'
        values: 0 1 0 1x3
    alert_rule_test:
      - {alertname: WaybillStoreFailing, eval_time: 2m, exp_alerts: []}
      - alertname: WaybillStoreFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, store: outbox}
            exp_annotations: {summary: "The outbox of acme is failing: see /readyz"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_lost_keys_total{instance="acme", job="waybill", node="2"}'
        values: _ _ 1x20 2
    alert_rule_test:
      - {alertname: WaybillKeyLost, eval_time: 15m, exp_alerts: []}
      - alertname: WaybillKeyLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2"}
            exp_annotations: {summary: "Node 2 has no key for a sealed batch"}
      - alertname: WaybillKeyLost
        eval_time: 23m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2"}
            exp_annotations: {summary: "Node 2 has no key for a sealed batch"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_wrong_payloads_total{instance="acme", job="waybill", node="2"}'
        values: _ _ 1x20 2
    alert_rule_test:
      - {alertname: WaybillWrongPayloads, eval_time: 15m, exp_alerts: []}
      - alertname: WaybillWrongPayloads
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2"}
            exp_annotations: {summary: "Node 2 serves payloads that do not match their commitments"}
      - alertname: WaybillWrongPayloads
        eval_time: 23m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2"}
            exp_annotations: {summary: "Node 2 serves payloads that do not match their commitments"}

  - interval: 1m
    input_series:
      - series: 'waybill_cleaner_refused_batches_total{instance="acme", job="waybill", sender="globex"}'
        values: _ _ 1
    alert_rule_test:
      - {alertname: WaybillRewriteRefused, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillRewriteRefused
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, sender: globex}
            exp_annotations: {summary: "globex has changed a batch beyond what compaction allows; acme keeps its earlier copy"}

  - interval: 1m
    input_series:
      - series: 'waybill_connector_pull_failures_total{instance="acme", job="waybill", kind="refused", node="2"}'
        values: 1+1x20
      - series: 'waybill_connector_pull_failures_total{instance="acme", job="waybill", kind="behind", node="2"}'
        values: 1+1x20
    alert_rule_test:
      - {alertname: WaybillCannotPull, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillCannotPull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: refused, node: "2"}
            exp_annotations: {summary: "acme cannot pull payloads from node 2"}

  - interval: 1m
    input_series:
      - series: 'waybill_pbft_view_changes_total{instance="acme", job="waybill", left="2"}'
        values: 1+2x20
      - series: 'waybill_pbft_view_changes_total{instance="acme", job="waybill", left="3"}'
        values: 1 2x20
    alert_rule_test:
      - {alertname: WaybillViewChanges, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillViewChanges
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, left: "2"}
            exp_annotations: {summary: "Node 2 keeps being replaced as primary"}

  - interval: 1m
    input_series:
      - series: 'waybill_txn_contradictions_total{instance="acme", job="waybill"}'
        values: 0 0 1
    alert_rule_test:
      - {alertname: WaybillTransactionContradicted, eval_time: 1m, exp_alerts: []}
      - alertname: WaybillTransactionContradicted
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "A transaction was committed after a partition had aborted it: the log of acme names both"}

  - interval: 1m
    input_series:
      - series: 'waybill_journal_sync_seconds{instance="acme", job="waybill", journal="ledger", quantile="0.99"}'
        values: 0.2x15
      - series: 'waybill_journal_sync_seconds{instance="acme", job="waybill", journal="ledger", quantile="1"}'
        values: 0.9x15
    alert_rule_test:
      - {alertname: WaybillDiskSlow, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillDiskSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, journal: ledger, quantile: "0.99"}
            exp_annotations: {summary: "The disk of acme syncs slowly, which delays every commit"}

  - interval: 1m
    input_series:
      - series: 'waybill_disk_usable_bytes{instance="acme", job="waybill"}'
        values: 11x9 9x9
      - series: 'waybill_disk_total_bytes{instance="acme", job="waybill"}'
        values: 100x20
    alert_rule_test:
      - {alertname: WaybillDiskFills, eval_time: 9m, exp_alerts: []}
      - alertname: WaybillDiskFills
        eval_time: 16m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "The disk of acme is nearly full"}

  - interval: 1m
    input_series:
      - series: 'waybill_backup_result{instance="acme", job="waybill", result="complete"}'
        values: 1 0x40
      # The second attempt succeeds.
      - series: 'waybill_backup_result{instance="globex", job="waybill", result="complete"}'
        values: 1 0x3 1x36
      - series: 'waybill_backup_result{instance="globex", job="waybill", result="failed"}'
        values: 0 1x3 0x36
    alert_rule_test:
      - {alertname: WaybillBackupFails, eval_time: 29m, exp_alerts: []}
      - alertname: WaybillBackupFails
        eval_time: 35m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, result: complete}
            exp_annotations: {summary: "The last backup of acme has failed or is incomplete: see `waybill status`"}

  - interval: 1m
    input_series:
      - series: 'waybill_backup_age_seconds{instance="acme", job="waybill"}'
        values: 172680+60x5
    alert_rule_test:
      - {alertname: WaybillBackupOld, eval_time: 2m, exp_alerts: []}
      - alertname: WaybillBackupOld
        eval_time: 3m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "The last backup of acme is 2d 0h 1m 0s old"}

  - interval: 1m
    input_series:
      - series: 'waybill_certificate_expiry_timestamp_seconds{instance="acme", job="waybill", of="links"}'
        values: 1209900x10
    alert_rule_test:
      - {alertname: WaybillCertificateExpires, eval_time: 4m, exp_alerts: []}
      - alertname: WaybillCertificateExpires
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, of: links}
            exp_annotations: {summary: "The certificate for links of acme expires soon"}

  - interval: 1m
    input_series:
      - series: 'waybill_crl_renewal_timestamp_seconds{instance="acme", job="waybill"}'
        values: 300x10
      - series: 'waybill_crl_renewal_timestamp_seconds{instance="globex", job="waybill"}'
        values: 0x10
    alert_rule_test:
      - {alertname: WaybillCrlExpires, eval_time: 4m, exp_alerts: []}
      - alertname: WaybillCrlExpires
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "A revocation list of acme is nearly or already overdue"}

  - interval: 1m
    input_series:
      - series: 'waybill_ready{instance="acme", job="waybill"}'
        values: 0 0 1 1 0x10
    alert_rule_test:
      - {alertname: WaybillNotReady, eval_time: 6m, exp_alerts: []}
      - alertname: WaybillNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "acme is not ready: see /readyz"}

  - interval: 1m
    input_series:
      - series: 'waybill_clock_offset_seconds{instance="acme", job="waybill"}'
        values: 2x3 -3600x3
    alert_rule_test:
      - {alertname: WaybillClockOff, eval_time: 3m, exp_alerts: []}
      - alertname: WaybillClockOff
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "The clock of acme is 3600 s off the median of the organisations"}

  - interval: 1m
    input_series:
      - series: 'waybill_peer_clock_offset_seconds{instance="acme", job="waybill", node="2", organisation="globex"}'
        values: -3600x9 90x9
      - series: 'waybill_clock_offset_seconds{instance="acme", job="waybill"}'
        values: 3600x9 0x9
    alert_rule_test:
      - {alertname: WaybillPeerClockOff, eval_time: 9m, exp_alerts: []}
      - alertname: WaybillPeerClockOff
        eval_time: 16m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2", organisation: globex}
            exp_annotations: {summary: "The clock of node 2 of globex is 90 s off the median of the organisations"}

  - interval: 1m
    input_series:
      - series: 'waybill_peer_connected{instance="acme", job="waybill", node="2", organisation="globex"}'
        values: 0 0 1 1 0x10
    alert_rule_test:
      - {alertname: WaybillPeerAway, eval_time: 6m, exp_alerts: []}
      - alertname: WaybillPeerAway
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2", organisation: globex}
            exp_annotations: {summary: "acme is not connected to node 2 of globex"}

  - interval: 1m
    input_series:
      - series: 'waybill_problem{instance="acme", job="waybill", kind="no-quorum"}'
        values: 0x3 1x3
      - series: 'waybill_problem{instance="acme", job="waybill", kind="peers-away"}'
        values: 1x7
    alert_rule_test:
      - {alertname: WaybillNoQuorum, eval_time: 3m, exp_alerts: []}
      - alertname: WaybillNoQuorum
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: no-quorum}
            exp_annotations: {summary: "acme cannot reach a quorum of the system ledger"}

  - interval: 1m
    input_series:
      - series: 'waybill_partition_unwritable{instance="acme", job="waybill", topic="orders", owner="acme", partition="0", node="3", organisation="notary"}'
        values: "_x3 1x10"
    alert_rule_test:
      - {alertname: WaybillUnwritable, eval_time: 3m, exp_alerts: []}
      - alertname: WaybillUnwritable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, topic: orders, owner: acme, node: "3", organisation: notary}
            exp_annotations: {summary: "acme cannot write to orders, which waits for node 3 of notary"}

  - interval: 1m
    input_series:
      - series: 'waybill_problem{instance="acme", job="waybill", kind="tasks-failed"}'
        values: 0 1 0 1x4
    alert_rule_test:
      - {alertname: WaybillTaskFails, eval_time: 2m, exp_alerts: []}
      - alertname: WaybillTaskFails
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: tasks-failed}
            exp_annotations: {summary: "A background task of acme keeps failing"}

  - interval: 1m
    input_series:
      - series: 'waybill_under_replicated_partitions{instance="acme", job="waybill"}'
        values: 0 3x15
    alert_rule_test:
      - {alertname: WaybillUnderReplicated, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillUnderReplicated
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "3 partitions of acme have a replica that is not in sync"}

  - interval: 1m
    input_series:
      - series: 'waybill_build_info{instance="acme", job="waybill", node="1", organisation="acme", version="0.2.0"}'
        values: 1x1500
      - series: 'waybill_peer_info{instance="acme", job="waybill", node="2", organisation="globex", version="0.1"}'
        values: 1x1500
      - series: 'waybill_peer_info{instance="acme", job="waybill", node="3", organisation="notary", version="0.2.0"}'
        values: 1x1500
    alert_rule_test:
      - {alertname: WaybillVersionsDiffer, eval_time: 23h, exp_alerts: []}
      - alertname: WaybillVersionsDiffer
        eval_time: 25h
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, node: "2", organisation: globex, version: "0.1"}
            exp_annotations: {summary: "Node 2 of globex runs release 0.1, and acme runs another"}

  - interval: 1m
    input_series:
      - series: 'waybill_partner_backlog_seconds{instance="acme", job="waybill", partner="globex", topic="orders"}'
        values: 0+60x30
    alert_rule_test:
      - {alertname: WaybillPartnerBehind, eval_time: 18m, exp_alerts: []}
      - alertname: WaybillPartnerBehind
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, partner: globex, topic: orders}
            exp_annotations: {summary: "globex has not fetched records of orders for 25m 0s"}

  - interval: 1m
    input_series:
      - series: 'waybill_group_lag_seconds{instance="acme", job="waybill", group="audit", topic="orders"}'
        values: 0+60x30
    alert_rule_test:
      - {alertname: WaybillGroupLags, eval_time: 18m, exp_alerts: []}
      - alertname: WaybillGroupLags
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, group: audit, topic: orders}
            exp_annotations: {summary: "Group audit is 25m 0s behind in orders"}

  - interval: 1m
    input_series:
      - series: 'waybill_alerts_total{instance="acme", job="waybill", kind="unusual"}'
        values: _ _ 1x20 2
    alert_rule_test:
      - {alertname: WaybillAlertRaised, eval_time: 15m, exp_alerts: []}
      - alertname: WaybillAlertRaised
        eval_time: 2m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: unusual}
            exp_annotations: {summary: "acme has raised an alert of kind unusual: `waybill alerts` shows it"}
      - alertname: WaybillAlertRaised
        eval_time: 23m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: unusual}
            exp_annotations: {summary: "acme has raised an alert of kind unusual: `waybill alerts` shows it"}

  - interval: 1m
    input_series:
      - series: 'waybill_audit_lines_lost_total{instance="acme", job="waybill"}'
        values: 0x5 3x20
    alert_rule_test:
      - {alertname: WaybillAuditLinesLost, eval_time: 20m, exp_alerts: []}
      - alertname: WaybillAuditLinesLost
        eval_time: 7m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill}
            exp_annotations: {summary: "acme cannot write its audit log"}

  - interval: 1m
    input_series:
      - series: 'waybill_problem{instance="acme", job="waybill", kind="stalled"}'
        values: 1x20
      - series: 'waybill_peer_connected{instance="acme", job="waybill", node="7", organisation="initech"}'
        values: 0x20
      - series: 'waybill_peer_optional{instance="acme", job="waybill", node="7", organisation="initech"}'
        values: 1x20
    alert_rule_test:
      - {alertname: WaybillPeerAway, eval_time: 15m, exp_alerts: []}
      - {alertname: WaybillNeedsOperator, eval_time: 5m, exp_alerts: []}
      - alertname: WaybillNeedsOperator
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: acme, job: waybill, kind: stalled}
            exp_annotations: {summary: "acme reports stalled: see /readyz"}
