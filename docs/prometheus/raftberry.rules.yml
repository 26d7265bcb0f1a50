# Alerts for Raftberry. Checked by `promtool check rules` and `promtool test rules raftberry.rules.test.yml`.
groups:
  - name: raftberry
    rules:
      - alert: RaftberryNodeLost
        expr: up{job="raftberry"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: >-
            Look at its power, its network and `systemctl status raftberry`. With three nodes one may be lost without
            harm; fix it before a second goes.

      - alert: RaftberryNoQuorum
        expr: sum by (job) (raftberry_has_quorum) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node reaches a majority: writes and linearizable reads fail"
          action: Bring nodes back until more than half are up and reach each other on the peer port (7441).

      - alert: RaftberryNoLeader
        expr: sum by (job) (raftberry_role{role="leader"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node leads: writes wait or fail"
          action: Look at `raftberry status` on each node; an election takes less than a second when a majority is up.

      - alert: RaftberryWritesRefused
        expr: raftberry_has_quorum == 1 and raftberry_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes although there is a majority"
          action: >-
            `raftberry status` says why. After a start, wait until the node has applied its log. If the quota or the
            disk is full, raise storage.size_max, shorten retention or delete series; writes resume automatically.

      - alert: RaftberryQuarantined
        expr: raftberry_role{role="quarantined"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is in doubt about its own data and stops serving"
          action: Its system log says what was found. Its data is on the others; rebuild the node from them.

      - alert: RaftberryPeerNotConnected
        expr: raftberry_peer_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no link to {{ $labels.peer }}"
          action: Look at the network between the two and at the peer port (7441), in both directions.

      - alert: RaftberryPeerRefused
        expr: raftberry_peer_refused == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $labels.peer }}: it came back with less than it had acknowledged"
          action: A restored image, a cloned disk, or an SD card that lost writes. Rebuild that node from the others.

      - alert: RaftberryFollowerBehind
        expr: raftberry_peer_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} entries behind its leader"
          action: Its disk or its network is slower than the writes, or it is being brought up to date after an absence.

      - alert: RaftberryStorageNearLimit
        expr: (raftberry_store_size_bytes + raftberry_journal_size_bytes) / raftberry_storage_limit_bytes > 0.75
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota; writes are refused at 85%"
          action: Raise storage.size_max, shorten retention or delete series.

      - alert: RaftberryDiskAlmostFull
        expr: raftberry_disk_free_bytes / raftberry_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          action: Free space; when the disk is full the node can commit nothing any more.

      - alert: RaftberrySlowCommits
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(raftberry_commit_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One commit in a hundred takes {{ $value | humanizeDuration }} and more on {{ $labels.instance }}"
          action: A worn or slow SD card. Replace it before it fails.

      - alert: RaftberryElectionsOften
        expr: sum by (job) (increase(raftberry_elections_total{outcome="won"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} elections within 15 minutes"
          action: Nodes restart, the network breaks, or disks stall. `raftberry status` and the nodes' system logs say which.

      - alert: RaftberryCardWear
        expr: increase(raftberry_written_bytes_total[1d]) > 20e9
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} wrote {{ $value | humanize1024 }}B within a day"
          action: >-
            Many small writes cost the most: let sensors send several readings in one request, or use a disk. The bound
            of 20 GB a day is for an SD card of 64 GB; set your own.

      - alert: RaftberryClockNotSynchronized
        expr: raftberry_clock_synchronized == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No time service keeps the clock of {{ $labels.instance }} right"
          action: Look at `timedatectl`. Readings without a time of their own get this node's.

      - alert: RaftberryCertificateExpires
        expr: raftberry_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Certificate {{ $labels.certificate }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          action: Renew it, and reload the node. Browsers and nodes refuse an expired certificate.
