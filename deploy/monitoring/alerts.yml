# Alerts for Prometheus. `critical`: clients fail now, or will soon. `warning`: look at it today.
groups:
  - name: quorate-availability
    rules:
      - alert: QuorateNoLeader
        expr: quorate_raft_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so it can neither read nor write."
          action: >-
            Run `quorate explain`. A majority of the voters has to run, and to reach each other on
            their peer ports.

      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets no metrics from {{ $labels.instance }}."
          action: >-
            Read the node's log and start it again. If it runs, look at the error on Prometheus's
            page of targets: the address, the login or the certificate is wrong.

      - alert: QuorateMajorityDown
        expr: avg by (job) (up{job=~"quorate.*"}) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "At least half of the nodes of {{ $labels.job }} do not answer."
          action: >-
            Start the nodes again, with their data directories. Only if those are lost for good,
            follow docs/disaster.md. If they end at each start, follow docs/failing-command.md.

      - alert: QuorateFrequentElections
        expr: increase(quorate_raft_leader_changes_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen more than five new leaders in 15 minutes."
          action: >-
            Look for lost packets, slow disks and machines without a free processor. If the lines
            between the nodes are slow, raise --election-timeout-ms on all nodes.

      - alert: QuorateFollowerSilent
        expr: quorate_raft_follower_in_touch == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} does not answer its leader {{ $labels.instance }}."
          action: >-
            The cluster has less reserve for another failure. `quorate explain` tells whether the
            member is down, cut off or refused.

      - alert: QuorateFollowerLagging
        expr: quorate_raft_follower_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} lacks {{ $value | humanize }} committed entries."
          action: >-
            Look at its disk, processor and network. If it receives one snapshot after another,
            raise --max-raft-state.

      - alert: QuorateUnknownOutcomes
        expr: increase(quorate_errors_total{code="UNKNOWN"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has answered writes with UNKNOWN."
          action: >-
            Each of them was executed once or not at all. Check what the programs do about that,
            and find in the node's log why it had no majority at that time.

      - alert: QuorateCommandsTimeOut
        expr: sum without (code) (rate(quorate_errors_total{code=~"NOTEXECUTED|UNAVAILABLE"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Commands at {{ $labels.instance }} keep timing out."
          action: >-
            Run `quorate explain`. If the cluster has a leader, it is overloaded: look at the
            processors, the disks and SLOWLOG GET.

      - alert: QuorateLimitReached
        expr: increase(quorate_limit_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused commands at the limit {{ $labels.limit }}."
          action: >-
            A program may be stuck, for libraries swallow such errors. The node's log names command
            and client, and `quorate explain` says what to do.

  - name: quorate-resources
    rules:
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the writes to the log of {{ $labels.instance }} take over 100 ms."
          action: >-
            Give the data directory a faster disk, or move other programs away from it. Until then,
            let another node lead: `quorate member transfer`.

      - alert: QuorateDiskFilling
        # A new snapshot is written beside the old one, while the log grows.
        expr: quorate_disk_free_bytes < 2 * (quorate_snapshot_size_bytes + quorate_log_size_bytes) + 2 ^ 28
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space."
          action: >-
            Free or add space, but remove no file from the data directory. A node that cannot write
            its log stops.

      - alert: QuorateSnapshotFailed
        expr: quorate_snapshot_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no space for a snapshot, and its log grows."
          action: Free or add disk space. The node tries again by itself.

      - alert: QuorateSnapshotLost
        expr: quorate_snapshot_lost == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read its snapshot, and has no new one yet."
          action: >-
            Check its disk. The node serves again when the leader has sent a snapshot;
            `quorate explain` shows the progress.

      - alert: QuorateArchiveBehind
        expr: quorate_archive_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.instance }} lacks the last {{ $value | humanizeDuration }}."
          action: >-
            `quorate explain` names the cause. Mend it before the log outgrows --archive-hold, or
            the archive gets a gap.

      - alert: QuorateNearMaxmemory
        expr: quorate_data_bytes / (quorate_maxmemory_bytes > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data on {{ $labels.instance }} takes {{ $value | humanizePercentage }} of maxmemory."
          action: >-
            Above it, writes are answered OOM. Remove keys or give them a time to live, or raise the
            limit with CONFIG SET maxmemory if every node has the memory.

      - alert: QuorateProcessorBusy
        expr: rate(process_cpu_seconds_total{job=~"quorate.*"}[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses a whole processor, and more would not help it."
          action: >-
            Look at SLOWLOG GET, end monitors, and spread the clients over the nodes. If
            quorate_node_info says `interpreted`, install the compiled build.

      - alert: QuorateConnectionsRefused
        expr: increase(quorate_refused_connections_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused connections at its limit."
          action: >-
            CLIENT LIST shows which program has many. If they are needed, raise --max-connections
            and the limit on open files.

      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.instance }}, {{ $labels.subject }} ({{ $labels.kind }}) ends within 30 days."
          action: Renew it as docs/tls.md says. After its end, new connections fail.
