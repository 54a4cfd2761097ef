# Alerts for Prometheus. `critical`: clients fail now, or will soon. `warning`: look at it today.
# `notice`: look at it some day.
groups:
  # What no node can report of itself, and rates.
  - name: quorate-availability
    rules:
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
            follow docs/operate/disaster.md. If they end at each start, follow docs/operate/failing-command.md.

      - alert: QuorateFrequentElections
        expr: increase(quorate_raft_leader_changes_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen more than five new leaders in 15 minutes."
          action: >-
            Look for lost packets, slow disks and machines without a free processor. If the lines
            between the nodes are slow, raise --election-timeout-ms on all nodes.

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

      - alert: QuorateProcessorBusy
        expr: rate(process_cpu_seconds_total{job=~"quorate.*"}[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses a whole processor, and more would not help it."
          action: >-
            Look at SLOWLOG GET, end monitors, and spread the clients over the nodes. If
            quorate_node_info says `interpreted`, install the compiled build.

  # `make reference` writes the rest from src/quorate/node/findings.
  - name: quorate-findings
    rules:
      - alert: QuorateNoLeader
        expr: (quorate_finding{name="no-leader"} == 1) or (quorate_raft_has_leader == 0 unless on (job, instance) quorate_finding)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node knows no leader."
          action: "Start a majority of the voters, and let them reach each other's peer addresses; `quorate explain` names those that are missing."

      - alert: QuorateReadsStalled
        expr: quorate_finding{name="reads-stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node hears a leader, but cannot complete a read, and sends its clients away."
          action: "Check the network from the node to the leader, and that its disk and processor keep up."

      - alert: QuorateFarBehind
        expr: quorate_finding{name="far-behind"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node is more than 10 s behind what a majority has applied, and sends its clients away."
          action: "Check its line from the leader, its disk and its processor; it serves again when it has caught up."

      - alert: QuorateLongCommand
        expr: quorate_finding{name="long-command"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: one command has been running for more than 2 s, and all others wait for it."
          action: "Let it end, at `max-work-ms` at the latest; a restart would begin a write again."

      - alert: QuorateWritesStalled
        expr: quorate_finding{name="writes-stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the leader has not committed an entry for 3 s."
          action: "Check the disks of the voters, and the network between them."

      - alert: QuorateFollowerSilent
        expr: (quorate_member_finding{name="follower-silent"} == 1) or (quorate_raft_follower_in_touch == 0 unless on (job, instance) quorate_finding)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a member does not answer the leader."
          action: "Start it, or check its disk and the network; if it is lost for ever, remove it."

      - alert: QuorateMemberRefused
        expr: quorate_member_finding{name="member-refused"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: the node and another member refuse each other."
          action: "Do what the refusal says; both nodes log it."

      - alert: QuorateMemberUnreachable
        expr: quorate_member_finding{name="member-unreachable"} == 1 unless on (job, member) quorate_raft_follower_in_touch == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a node that does not lead has no connection to another member; elections need one."
          action: "Start that member, or check the network and its peer address."

      - alert: QuorateMemberFlapping
        expr: quorate_member_finding{name="member-flapping"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: the leader has lost its connection to a member 5 times in the last 10 minutes."
          action: "See in that member's log whether it keeps restarting; if not, check the network."

      - alert: QuorateFollowerLagging
        expr: (quorate_member_finding{name="follower-lagging"} == 1) or (quorate_raft_follower_lag_entries > 10000 unless on (job, instance) quorate_finding)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a member answers, but lacks entries that were committed 15 s ago, or has been catching up from far behind for 5 minutes."
          action: "Check its disk, processor and network; if it receives one snapshot after another, raise --max-raft-state."

      - alert: QuorateFollowerSlow
        expr: quorate_member_finding{name="follower-slow"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a member takes more than half an election timeout to answer the leader."
          action: "Use a faster connection, or a longer --election-timeout-ms on all nodes."

      - alert: QuorateNoSpareVoter
        expr: quorate_finding{name="no-spare-voter"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the cluster has several members, and stops if one more voter fails."
          action: "Bring back the voters that are down or behind, or add voters until there are three."

      - alert: QuorateAddressUnreachable
        expr: quorate_finding{name="address-unreachable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node hears no leader, and listens only where no other machine can connect."
          action: "Correct its address or /etc/hosts, or give it --listen-peer and --listen-client."

      - alert: QuorateAddressOutdated
        expr: quorate_finding{name="address-outdated"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the members know the node by other addresses than it was started with."
          action: "Run `quorate member set-address`, or start the node with its former addresses."

      - alert: QuorateLevelNotRaised
        expr: quorate_finding{name="level-not-raised"} == 1
        for: 1h
        labels: {severity: notice}
        annotations:
          summary: "{{ $labels.instance }}: all members offer a later level than the cluster has."
          action: "When you no longer want a way back, run `quorate member raise-level`."

      - alert: QuorateReplicaQuarantined
        expr: quorate_finding{name="replica-quarantined"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node's replies or contents differ from those of a majority, so it serves no data."
          action: "Find out what sets the node apart, such as its memory, processor or libraries, then run `quorate member heal ID`."

      - alert: QuorateReplicasDiffer
        expr: quorate_finding{name="replicas-differ"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: nodes differ and no majority agrees, so clients may get different answers from them."
          action: "Start the voters that are down; if none is, choose the wrong node by its data and run `quorate member heal ID`."

      - alert: QuorateFoundedTwice
        expr: quorate_finding{name="founded-twice"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: two clusters with different data have one id, because nodes began again on empty directories; both may serve."
          action: "Decide which data to keep, stop the nodes of the other cluster, and let them join on empty directories; their writes are lost."

      - alert: QuorateCommandUndecided
        expr: quorate_finding{name="command-undecided"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a command of the class has failed on the node, and all calls wait until every member has tried it."
          action: "Start the members that are down, or remove them with `quorate member remove ID`."

      - alert: QuorateReplicaNotCompared
        expr: quorate_finding{name="replica-not-compared"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's contents were not compared for much longer than `compare-period-s`."
          action: "Run `quorate compare`, which names the nodes that do not take part."

      - alert: QuorateDateDiffers
        expr: quorate_finding{name="date-differs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the cluster's date differs from the clocks of a majority, so keys that are given a date expire too early or too late."
          action: "If the clocks are right, run `quorate date --correct`; else set them."

      - alert: QuorateClockDiffers
        expr: quorate_finding{name="clock-differs"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's clock differs from those of the other nodes. After an outage, the cluster needs a majority of right clocks to find the date."
          action: "Set the clock of its machine, and keep it set with NTP."

      - alert: QuorateDiskHangs
        expr: quorate_finding{name="disk-hangs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a write to the node's log has not ended for 5 s."
          action: "Check the disk and the kernel's log; if the disk is lost, replace the node."

      - alert: QuorateSlowDisk
        expr: (quorate_finding{name="slow-disk"} == 1) or (histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.1 unless on (job, instance) quorate_finding)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: most of the recent writes to the node's log took over 100 ms, or such writes took a quarter of the last minute."
          action: "Give the data directory a faster disk, or move other programs away from it."

      - alert: QuorateDiskFilling
        expr: (quorate_finding{name="disk-filling"} == 1) or (quorate_disk_free_bytes < 2 * (quorate_snapshot_size_bytes + quorate_log_size_bytes) + 2 ^ 28 unless on (job, instance) quorate_finding)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the free space is less than twice snapshot and log, plus 256 MiB."
          action: "Free or add space, but remove no file from the data directory; a node that cannot write its log stops."

      - alert: QuorateSnapshotHangs
        expr: quorate_finding{name="snapshot-hangs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk has not finished a step of a snapshot for 10 s, and the log grows."
          action: "Check the disk and the kernel's log; if the disk is lost, replace the node."

      - alert: QuorateSnapshotFailed
        expr: (quorate_finding{name="snapshot-failed"} == 1) or (quorate_snapshot_failed == 1 unless on (job, instance) quorate_finding)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the last snapshot has failed, usually for lack of disk space, and the log grows."
          action: "Free or add disk space; the node tries again by itself."

      - alert: QuorateSnapshotLost
        expr: (quorate_finding{name="snapshot-lost"} == 1) or (quorate_snapshot_lost == 1 unless on (job, instance) quorate_finding)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node waits for a snapshot from the leader, because it cannot read its own."
          action: "Check its disk; the node serves again when a leader has sent a snapshot."

      - alert: QuorateMemoryUnprotected
        expr: quorate_finding{name="memory-unprotected"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: `maxmemory` is missing or too high, so writes can fill the node's memory and end it."
          action: "Lower it with `CONFIG SET maxmemory`, or give the node more memory."

      - alert: QuorateMemoryLowered
        expr: quorate_finding{name="memory-lowered"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's memory was lowered while it ran, so its buffers and its log may not fit."
          action: "Restart the node, with a lower --memory if it has that option, or give the memory back."

      - alert: QuorateNearMaxmemory
        expr: (quorate_finding{name="near-maxmemory"} == 1) or (quorate_data_bytes / (quorate_maxmemory_bytes > 0) > 0.9 unless on (job, instance) quorate_finding)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the data takes more than 90 % of `maxmemory`, and no key can be evicted; above it, writes are refused."
          action: "Remove keys or give them a time to live, or raise it with `CONFIG SET maxmemory` if every node has the memory."

      - alert: QuorateMemoryFilling
        expr: quorate_finding{name="memory-filling"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node's process takes more than 90 % of the memory that it may use."
          action: "Give the node more memory, or remove keys and lower `maxmemory`."

      - alert: QuorateLimitReached
        expr: increase(quorate_limit_refusals_total[10m]) > 0 and on (job, instance) quorate_finding{name="limit-reached"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about {{ $labels.limit }}: the node has refused a command at a limit in the last 10 minutes."
          action: "Look for a program that is stuck; `quorate explain` names limit, command and client."

      - alert: QuorateScriptOverrun
        expr: quorate_finding{name="script-overrun"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a script was undone at a limit after a long run, so its retries are ended early."
          action: "Mend the script if it is endless; else raise `max-work-ms` or `maxmemory` with `CONFIG SET`, which also gives it the whole ceiling again."

      - alert: QuorateConnectionsRefused
        expr: (quorate_finding{name="connections-refused"} == 1) or (increase(quorate_refused_connections_total[10m]) > 0 unless on (job, instance) quorate_finding)
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node has refused a client at --max-connections in the last 10 minutes."
          action: "Find with `CLIENT LIST` which program has many; if they are needed, raise --max-connections and the limit on open files."

      - alert: QuorateCoreInterpreted
        expr: quorate_finding{name="core-interpreted"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node listens beyond loopback, and its core is not compiled, so it is two to four times slower."
          action: "In Quorate's source, with a C compiler, run `QUORATE_COMPILE=1 pip install --force-reinstall --no-deps .`; then restart the node, without QUORATE_COMPILE=0."

      - alert: QuorateArchiveFailing
        expr: quorate_finding{name="archive-failing"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node cannot list, write or remove objects, or the archive is another cluster's."
          action: "Correct the store or its credentials before the log outgrows `--archive-hold`."

      - alert: QuorateArchiveBehind
        expr: (quorate_finding{name="archive-behind"} == 1) or (quorate_archive_lag_seconds > 60 unless on (job, instance) quorate_finding)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the archive lacks the writes of more than a minute plus twice `--archive-period-s`."
          action: "Unless a snapshot is being copied, the store is too slow or hangs: check it."

      - alert: QuorateArchiveWithoutSnapshots
        expr: quorate_finding{name="archive-without-snapshots"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: snapshots do not reach the archive, so it only grows, and a restore takes ever longer."
          action: "Let the store accept large objects in `snapshots/`."

      - alert: QuorateArchiveBegunAnew
        expr: quorate_finding{name="archive-begun-anew"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: objects that the node saw in the archive are gone, and it writes the archive anew."
          action: "Mount the share, or put the objects back. If they are lost for good, check what is left with `quorate verify`, and run `quorate acknowledge archive-begun-anew`."

      - alert: QuorateArchiveGap
        expr: quorate_finding{name="archive-gap"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: some moments cannot be restored from the archive; those before and after them can."
          action: "If they were written elsewhere, as below a mount point, copy those files into the archive. Otherwise raise `--archive-hold` or give every node `--archive`, and run `quorate acknowledge archive-gap`."

      - alert: QuorateArchiveStopped
        expr: quorate_finding{name="archive-stopped"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node has archived before, or was restored from an archive, and has no `--archive`."
          action: "Restart it with `--archive`. If it needs none, run `quorate acknowledge archive-stopped`."

      - alert: QuorateDataFilesMissing
        expr: quorate_finding{name="data-files-missing"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: files of the running node were removed from its data directory, or replaced."
          action: "Do not restart it. Move the files back, or save the data with `quorate export`, and then let the node rejoin with an empty directory (`quorate member rejoin`)."

      - alert: QuorateOptionsUnusable
        expr: quorate_finding{name="options-unusable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node would not start with its configuration file or password file as they are now."
          action: "Correct the file before the node restarts."

      - alert: QuorateTlsFilesUnusable
        expr: quorate_finding{name="tls-files-unusable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node goes on with its former files for TLS, and would not start with the new ones."
          action: "Correct the files before the node restarts; it reads them by itself."

      - alert: QuoratePeerDistrusted
        expr: quorate_finding{name="peer-distrusted"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: two nodes do not trust each other's certificates, so a new link between them would fail."
          action: "Give both nodes the authorities of both certificates, and current lists of revocations."

      - alert: QuorateAdminPasswordOutdated
        expr: quorate_finding{name="admin-password-outdated"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's admin password is not the cluster's, so it could not rejoin or join."
          action: "Write the present password into `--admin-password-file`, or restart the node with it in `QUORATE_ADMIN_PASSWORD`."

      - alert: QuorateCertificateExpiring
        expr: (quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400 and on (job, instance) quorate_finding{name="certificate-expiring"} == 1) or (quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400 unless on (job, instance) quorate_finding)
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about {{ $labels.subject }}: a certificate or list of revocations that is in use ends soon, and was not renewed."
          action: "Replace it."

      - alert: QuorateCertificateExpired
        expr: quorate_finding{name="certificate-expired"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a certificate or list of revocations that the node needs has ended, so TLS fails."
          action: "Replace it."

      - alert: QuorateVersionNotRaised
        expr: quorate_finding{name="version-not-raised"} == 1
        for: 1h
        labels: {severity: notice}
        annotations:
          summary: "{{ $labels.instance }}: a member runs a later version of the class, which the other members do not all have."
          action: "Start one release of the program on all members; the version is then raised by itself."
