# `promtool test rules raftberry.rules.test.yml`: what each alert waits for, and that a healthy cluster fires none.
rule_files: [raftberry.rules.yml]
evaluation_interval: 15s

tests:
  - name: a healthy cluster fires nothing
    interval: 15s
    input_series:
      - {series: 'up{job="raftberry",instance="pi-1:7442"}', values: "1x60"}
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-1:7442"}', values: "1x60"}
      - {series: 'raftberry_writable{job="raftberry",instance="pi-1:7442"}', values: "1x60"}
      - {series: 'raftberry_role{job="raftberry",instance="pi-1:7442",role="leader"}', values: "1x60"}
      - {series: 'raftberry_role{job="raftberry",instance="pi-1:7442",role="quarantined"}', values: "0x60"}
      - {series: 'raftberry_peer_connected{job="raftberry",instance="pi-1:7442",peer="pi-2"}', values: "1x60"}
      - {series: 'raftberry_peer_lag_entries{job="raftberry",instance="pi-1:7442",peer="pi-2"}', values: "3x60"}
      - {series: 'raftberry_disk_free_bytes{job="raftberry",instance="pi-1:7442"}', values: "50x60"}
      - {series: 'raftberry_disk_size_bytes{job="raftberry",instance="pi-1:7442"}', values: "100x60"}
      - {series: 'raftberry_store_size_bytes{job="raftberry",instance="pi-1:7442"}', values: "10x60"}
      - {series: 'raftberry_journal_size_bytes{job="raftberry",instance="pi-1:7442"}', values: "10x60"}
      - {series: 'raftberry_storage_limit_bytes{job="raftberry",instance="pi-1:7442"}', values: "100x60"}
      - {series: 'raftberry_elections_total{job="raftberry",instance="pi-1:7442",outcome="won"}', values: "1x60"}
      - {series: 'raftberry_clock_synchronized{job="raftberry",instance="pi-1:7442"}', values: "1x60"}
    alert_rule_test:
      - {eval_time: 15m, alertname: RaftberryNodeLost, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryNoQuorum, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryNoLeader, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryWritesRefused, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryQuarantined, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryPeerNotConnected, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryFollowerBehind, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryStorageNearLimit, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryDiskAlmostFull, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryElectionsOften, exp_alerts: []}
      - {eval_time: 15m, alertname: RaftberryClockNotSynchronized, exp_alerts: []}

  - name: a node that does not answer for a minute fires, a scrape that failed once does not
    interval: 15s
    input_series:
      - {series: 'up{job="raftberry",instance="pi-1:7442"}', values: "1 1 0 1 1 1 1 1 1 1"}
      - {series: 'up{job="raftberry",instance="pi-2:7442"}', values: "1 1 0 0 0 0 0 0 0 0"}
    alert_rule_test:
      - {eval_time: 75s, alertname: RaftberryNodeLost, exp_alerts: []}
      - eval_time: 105s
        alertname: RaftberryNodeLost
        exp_alerts:
          - exp_labels: {severity: warning, job: raftberry, instance: "pi-2:7442"}
            exp_annotations:
              summary: "pi-2:7442 does not answer"
              action: >-
                Look at its power, its network and `systemctl status raftberry`. With three nodes one may be lost
                without harm; fix it before a second goes.

  - name: a cluster without a majority fires once, not once a node
    interval: 15s
    input_series:
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-1:7442"}', values: "1 0x10"}
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-2:7442"}', values: "1 0x10"}
      - {series: 'raftberry_role{job="raftberry",instance="pi-1:7442",role="leader"}', values: "1 0x10"}
      - {series: 'raftberry_role{job="raftberry",instance="pi-2:7442",role="leader"}', values: "0 0x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: RaftberryNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: raftberry}
            exp_annotations:
              summary: "No node reaches a majority: writes and linearizable reads fail"
              action: Bring nodes back until more than half are up and reach each other on the peer port (7441).
      - eval_time: 1m
        alertname: RaftberryNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: raftberry}
            exp_annotations:
              summary: "No node leads: writes wait or fail"
              action: Look at `raftberry status` on each node; an election takes less than a second when a majority is up.

  - name: one node cut off from the others is no loss of the majority
    interval: 15s
    input_series:
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-1:7442"}', values: "1x10"}
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-2:7442"}', values: "0x10"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RaftberryNoQuorum, exp_alerts: []}

  - name: a full store fires for refused writes and not while there is no majority
    interval: 15s
    input_series:
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-1:7442"}', values: "1x10"}
      - {series: 'raftberry_writable{job="raftberry",instance="pi-1:7442"}', values: "0x10"}
      - {series: 'raftberry_has_quorum{job="raftberry",instance="pi-2:7442"}', values: "0x10"}
      - {series: 'raftberry_writable{job="raftberry",instance="pi-2:7442"}', values: "0x10"}
    alert_rule_test:
      - eval_time: 2m
        alertname: RaftberryWritesRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: raftberry, instance: "pi-1:7442"}
            exp_annotations:
              summary: "pi-1:7442 refuses writes although there is a majority"
              action: >-
                `raftberry status` says why. After a start, wait until the node has applied its log. If the quota or the
                disk is full, raise storage.size_max, shorten retention or delete series; writes resume automatically.

  - name: lag, disk, quarantine and certificates
    interval: 1m
    input_series:
      - {series: 'raftberry_peer_lag_entries{job="raftberry",instance="pi-1:7442",peer="pi-3"}', values: "5000x30"}
      - {series: 'raftberry_disk_free_bytes{job="raftberry",instance="pi-1:7442"}', values: "5x30"}
      - {series: 'raftberry_disk_size_bytes{job="raftberry",instance="pi-1:7442"}', values: "100x30"}
      - {series: 'raftberry_role{job="raftberry",instance="pi-3:7442",role="quarantined"}', values: "1x30"}
      - {series: 'raftberry_certificate_expiry_timestamp_seconds{job="raftberry",instance="pi-1:7442",certificate="peer"}', values: "604800x30"}
    alert_rule_test:
      - eval_time: 10m
        alertname: RaftberryFollowerBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: raftberry, instance: "pi-1:7442", peer: pi-3}
            exp_annotations:
              summary: "pi-3 is 5000 entries behind its leader"
              action: Its disk or its network is slower than the writes, or it is being brought up to date after an absence.
      - eval_time: 15m
        alertname: RaftberryDiskAlmostFull
        exp_alerts:
          - exp_labels: {severity: warning, job: raftberry, instance: "pi-1:7442"}
            exp_annotations:
              summary: "The disk of pi-1:7442 has 5% left"
              action: Free space; when the disk is full the node can commit nothing any more.
      - eval_time: 1m
        alertname: RaftberryQuarantined
        exp_alerts:
          - exp_labels: {severity: critical, job: raftberry, instance: "pi-3:7442", role: quarantined}
            exp_annotations:
              summary: "pi-3:7442 is in doubt about its own data and stops serving"
              action: Its system log says what was found. Its data is on the others; rebuild the node from them.
      - eval_time: 0m
        alertname: RaftberryCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: raftberry, instance: "pi-1:7442", certificate: peer}
            exp_annotations:
              summary: "Certificate peer of pi-1:7442 ends in 7d 0h 0m 0s"
              action: Renew it, and reload the node. Browsers and nodes refuse an expired certificate.
