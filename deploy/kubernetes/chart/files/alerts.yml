# Alerts for Prometheus. `critical`: clients fail now or will soon, or data is lost.
# `warning`: look at it today. `notice`: look at it some day.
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
            follow docs/operate/repair.md#disaster-recovery. If they end at each start, follow docs/operate/repair.md#a-command-that-stops-the-nodes.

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

      - alert: QuorateApplyLagHigh
        expr: quorate_raft_follower_apply_lag_seconds > 5 and quorate_raft_follower_in_touch == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} of {{ $labels.job }} stays more than 5 s behind the leader."
          action: >-
            Check the member's CPU, disk and network. Reads on that member are slow, and a failover
            to it would be slow too.

      - alert: QuorateProxyDown
        expr: up{job=~"proxy-quorate.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus gets no metrics from the proxy {{ $labels.instance }}."
          action: >-
            Read the proxy's log and start it again, because its applications cannot reach the
            cluster without it. If it runs, check that Prometheus can reach its --listen-http.

      # increase() misses a loss before a proxy's first scrape. So the second part compares with the
      # last earlier sample, if there is one. The third finds a restarted proxy whose new count
      # equals its old count.
      - alert: QuorateProxyLostElement
        expr: >-
          increase(quorate_proxy_lost_elements_total[10m]) > 0
          or (
            max_over_time(quorate_proxy_lost_elements_total[10m]) > 0
            unless max_over_time(quorate_proxy_lost_elements_total[10m])
              == last_over_time(quorate_proxy_lost_elements_total[1d] offset 10m)
          )
          or (quorate_proxy_lost_elements_total > 0 and resets(quorate_proxy_commands_total[10m]) > 0)
        labels: {severity: critical}
        annotations:
          summary: "The proxy {{ $labels.instance }} may have lost a popped element, such as a job."
          action: >-
            Search the proxy's log for "may have lost an element", which gives the cause. Find out
            which job is missing, and enqueue it again.

      # This has the same three parts, because a proxy counts most of these just after its start.
      - alert: QuorateProxyUnrecoveredTake
        expr: >-
          increase(quorate_proxy_unrecovered_takes_total[10m]) > 0
          or (
            max_over_time(quorate_proxy_unrecovered_takes_total[10m]) > 0
            unless max_over_time(quorate_proxy_unrecovered_takes_total[10m])
              == last_over_time(quorate_proxy_unrecovered_takes_total[1d] offset 10m)
          )
          or (
            quorate_proxy_unrecovered_takes_total > 0
            and resets(quorate_proxy_commands_total[10m]) > 0
          )
        labels: {severity: critical}
        annotations:
          summary: "The proxy {{ $labels.instance }} could not recover a job that a killed proxy may have taken."
          action: >-
            Search the proxy's log for "an earlier proxy may have lost", which gives the cause. Find
            out whether a job is missing, and enqueue it again.

      - alert: QuorateProxyLostMessage
        expr: increase(quorate_proxy_lost_messages_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The proxy {{ $labels.instance }} could not publish a message after an outage."
          action: >-
            Search the proxy's log for "may have missed messages", which gives the cause. Restart the
            subscribers that keep state from those messages.

      - alert: QuorateProxyRequestsRejected
        expr: increase(quorate_proxy_overload_rejections_total[10m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The proxy {{ $labels.instance }} has rejected requests because the cluster is overloaded."
          action: >-
            Run `quorate explain` to look for a slow node. If there is none, reduce the load, and
            make clients wait before they retry.

  # `make reference` writes the rest from src/quorate/node/findings.
  - name: quorate-findings
    rules:
      - alert: QuorateNoLeader
        expr: quorate_finding{name="no-leader"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node knows no leader."
          action: "Start a majority of the voters, or all if the cluster is new, and make sure that they can reach each other's peer addresses; `quorate explain` lists the missing voters."

      - alert: QuorateReadsStalled
        expr: quorate_finding{name="reads-stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node has a leader but cannot complete reads, so it sends clients to other nodes."
          action: "Check the network from the node to the leader, and that the node's disk and CPU keep up."

      - alert: QuorateFarBehind
        expr: quorate_finding{name="far-behind"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node is more than 10 s behind what a majority has applied, so it sends clients to other nodes."
          action: "Check the node's disk, CPU, memory and network link to the leader; the node serves again once it has caught up."

      - alert: QuorateLongCommand
        expr: quorate_finding{name="long-command"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: one command has been running for more than 2 s, and all others wait for it."
          action: "Wait until the command finishes or reaches `max-work-ms`; after a restart, a write would run again from the start."

      - alert: QuorateWritesStalled
        expr: quorate_finding{name="writes-stalled"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the leader has not committed an entry for 3 s."
          action: "Check the disks of the voters, and the network between them."

      - alert: QuorateFollowerSilent
        expr: quorate_member_finding{name="follower-silent"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a member does not answer the leader."
          action: "Start the member, or check its disk and network; if it is permanently lost, remove it."

      - alert: QuorateMemberRefused
        expr: quorate_member_finding{name="member-refused"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: the node and another member reject each other's connections."
          action: "Follow the advice in the rejection message, which both nodes log."

      - alert: QuorateMemberUnreachable
        expr: quorate_member_finding{name="member-unreachable"} == 1 unless on (job, member) quorate_raft_follower_in_touch == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a node other than the leader cannot connect to another member, which it needs to do in an election."
          action: "Start that member, or check the network and its peer address."

      - alert: QuorateMemberFlapping
        expr: quorate_member_finding{name="member-flapping"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: the leader has lost its connection to a member 5 times in the last 10 minutes."
          action: "Check that member's log to see whether it keeps restarting; if not, check the network."

      - alert: QuorateFollowerLagging
        expr: quorate_member_finding{name="follower-lagging"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about member {{ $labels.member }}: a member answers, but lacks entries that were committed 15 s ago, or has been catching up from far behind for 5 minutes."
          action: "Check the member's disk, CPU and network; if it receives one snapshot after another, raise --max-raft-state."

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
          summary: "{{ $labels.instance }}: the cluster has several members, but will stop if one more voter fails."
          action: "Bring back the voters that are down or behind, or add voters until there are three."

      - alert: QuorateAddressUnreachable
        expr: quorate_finding{name="address-unreachable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node hears from no leader, and listens only on loopback addresses, which other machines cannot reach."
          action: "Fix the node's address or /etc/hosts, or set --listen-peer and --listen-client."

      - alert: QuorateAddressOutdated
        expr: quorate_finding{name="address-outdated"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's addresses in the member list differ from those it was started with."
          action: "Run `quorate member set-address`, or start the node with its former addresses."

      - alert: QuorateLevelNotRaised
        expr: quorate_finding{name="level-not-raised"} == 1
        for: 1h
        labels: {severity: notice}
        annotations:
          summary: "{{ $labels.instance }}: all members support a later feature level than the cluster uses. The cluster raises its level once they have run their release for seven days, and then no node can be downgraded."
          action: "Take the upgrade steps that the finding lists. To raise the level sooner, run `quorate member raise-level`; to keep it, start one node with --keep-level."

      - alert: QuorateLeaderStarved
        expr: quorate_finding{name="leader-starved"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the leader spends most of its time waiting for a CPU, which slows down every command."
          action: "Run `quorate member transfer` so that another node leads; then raise the node's CPU limit, or move other applications off its machine."

      - alert: QuorateWritesThrottled
        expr: quorate_finding{name="writes-throttled"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the leader slows writes down, because no majority applies them as fast as it does."
          action: "Give the followers as much CPU time as the leader, or reduce the write load."

      - alert: QuorateRequestsRejected
        expr: quorate_finding{name="requests-rejected"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node has rejected a request because of overload in the last 10 minutes."
          action: "Reduce the load, and make clients wait before they retry; `SLOWLOG GET` shows expensive commands."

      - alert: QuorateReplicaQuarantined
        expr: quorate_finding{name="replica-quarantined"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node's replies or contents differ from those of a majority, so it serves no data."
          action: "Find out what is different about the node, such as its memory, CPU or libraries, then run `quorate member heal ID`; if all nodes of a class are quarantined, run `quorate adopt`."

      - alert: QuorateReplicasDiffer
        expr: quorate_finding{name="replicas-differ"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: nodes differ and no majority agrees, so clients may get different answers from them."
          action: "Start the voters that are down; if all are up, inspect the data to decide which node is wrong, and run `quorate member heal ID`."

      - alert: QuorateFoundedTwice
        expr: quorate_finding{name="founded-twice"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: two clusters with different data have the same id, because nodes bootstrapped again on empty directories; both may be serving."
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
          summary: "{{ $labels.instance }}: the cluster's Unix time differs from the clocks of a majority, so keys with an absolute expiry time expire too early or too late."
          action: "If the clocks are right, run `quorate date --correct`; otherwise fix the clocks."

      - alert: QuorateClockDiffers
        expr: quorate_finding{name="clock-differs"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's clock differs from those of the other nodes. After an outage, the cluster needs a majority of correct clocks to determine its Unix time."
          action: "Set the machine's clock, and keep it synchronised with NTP."

      - alert: QuorateDiskHangs
        expr: quorate_finding{name="disk-hangs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a write to the node's log has been stuck for 5 s."
          action: "Check the disk and the kernel's log; if the disk is lost, replace the node."

      - alert: QuorateSlowDisk
        expr: quorate_finding{name="slow-disk"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: most of the recent writes to the node's log took over 100 ms, or such slow writes added up to a quarter of the last minute."
          action: "Move the data directory to a faster disk, or move other applications off this disk; if the node leads, first run `quorate member transfer`."

      - alert: QuorateDiskFilling
        expr: quorate_finding{name="disk-filling"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: free disk space is below 256 MiB plus twice the combined size of the snapshot and log."
          action: "Free or add space, but do not delete files from the data directory; a node that cannot write its log stops."

      - alert: QuorateSnapshotHangs
        expr: quorate_finding{name="snapshot-hangs"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a disk operation for a snapshot has been stuck for 10 s, and the log keeps growing."
          action: "Check the disk and the kernel's log; if the disk is lost, replace the node."

      - alert: QuorateSnapshotFailed
        expr: quorate_finding{name="snapshot-failed"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the last snapshot has failed, usually for lack of disk space, and the log keeps growing."
          action: "Free or add disk space; the node retries automatically."

      - alert: QuorateSnapshotLost
        expr: quorate_finding{name="snapshot-lost"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node waits for a snapshot from the leader, because it cannot read its own."
          action: "Check the node's disk; the node serves again once a leader has sent it a snapshot."

      - alert: QuorateMemoryUnprotected
        expr: quorate_finding{name="memory-unprotected"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: `maxmemory` is unset or too high, so writes can exhaust the node's memory and crash the node."
          action: "Set a lower limit with `CONFIG SET maxmemory`, or give the node more memory."

      - alert: QuorateMemoryLowered
        expr: quorate_finding{name="memory-lowered"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's memory limit was lowered while it was running, so its buffers and its log may not fit."
          action: "Restart the node, with a lower --memory if you set that option, or restore the previous limit."

      - alert: QuorateNearMaxmemory
        expr: quorate_finding{name="near-maxmemory"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the data uses more than 90% of `maxmemory`, and no key can be evicted; above `maxmemory`, writes are rejected."
          action: "Remove keys or give them a time to live, or raise the limit with `CONFIG SET maxmemory` if every node has the memory."

      - alert: QuorateMemoryFilling
        expr: quorate_finding{name="memory-filling"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the node's process uses more than 90% of its available memory."
          action: "Give the node more memory, or remove keys and lower `maxmemory`."

      - alert: QuorateLimitReached
        expr: increase(quorate_limit_refusals_total[10m]) > 0 and on (job, instance) quorate_finding{name="limit-reached"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about {{ $labels.limit }}: the node has rejected a command because of a limit in the last 10 minutes."
          action: "Look for a stuck application; `quorate explain` shows the limit, command and client."

      - alert: QuorateScriptOverrun
        expr: quorate_finding{name="script-overrun"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a long-running script hit a limit and was rolled back, so its retries are stopped early."
          action: "Fix the script if it loops forever; otherwise raise `max-work-ms` or `maxmemory` with `CONFIG SET`, which also restores the script's full work limit."

      - alert: QuorateConnectionsRefused
        expr: quorate_finding{name="connections-refused"} == 1
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node has rejected a client because of --max-connections in the last 10 minutes."
          action: "Use `CLIENT LIST` to find the application with many connections; if they are needed, raise --max-connections and the limit on open files."

      - alert: QuorateCoreInterpreted
        expr: quorate_finding{name="core-interpreted"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node listens beyond loopback, and its core is not compiled, so it is two to five times slower."
          action: "In Quorate's source, run `make wheel` and install that wheel, or run `QUORATE_COMPILE=1 pip install --force-reinstall --no-deps .`; then restart the node, without QUORATE_COMPILE=0."

      - alert: QuorateArchiveFailing
        expr: quorate_finding{name="archive-failing"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node cannot list, write or remove objects, or the archive belongs to another cluster."
          action: "Fix the object store or its credentials before the log outgrows `--archive-hold`."

      - alert: QuorateArchiveBehind
        expr: quorate_finding{name="archive-behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the archive is behind by more than a minute plus twice `--archive-period-s`."
          action: "Check the object store: unless a snapshot is being copied, it is too slow or hangs."

      - alert: QuorateArchiveWithoutSnapshots
        expr: quorate_finding{name="archive-without-snapshots"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: snapshots are not being archived, so the archive keeps growing and restores take longer and longer."
          action: "Configure the object store to accept large objects in `snapshots/`."

      - alert: QuorateArchiveBegunAnew
        expr: quorate_finding{name="archive-begun-anew"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: objects have disappeared from the archive, so the node has started the archive over."
          action: "Mount the share, or put the objects back. If they are lost for good, check what is left with `quorate verify`, and run `quorate acknowledge archive-begun-anew`."

      - alert: QuorateArchiveGap
        expr: quorate_finding{name="archive-gap"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: some points in time cannot be restored from the archive; earlier and later ones can."
          action: "If the missing files were written elsewhere, such as under a mount point, copy them into the archive. Otherwise raise `--archive-hold` or give every node `--archive`, and run `quorate acknowledge archive-gap`."

      - alert: QuorateArchiveStopped
        expr: quorate_finding{name="archive-stopped"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node has archived before, or was restored from an archive, but now runs without `--archive`."
          action: "Restart the node with `--archive`. If it needs no archive, run `quorate acknowledge archive-stopped`."

      - alert: QuorateDataFilesMissing
        expr: quorate_finding{name="data-files-missing"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: files in the running node's data directory were deleted or replaced."
          action: "Do not restart the node. Move the files back, or save the data with `quorate export`, and then let the node rejoin with an empty directory (`quorate member rejoin`)."

      - alert: QuorateOptionsUnusable
        expr: quorate_finding{name="options-unusable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node could not restart with its current configuration file or password file."
          action: "Correct the file before the node restarts."

      - alert: QuorateTlsFilesUnusable
        expr: quorate_finding{name="tls-files-unusable"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the new TLS files are unusable; the node still uses the old ones, but could not restart."
          action: "Correct the files before the node restarts; it reloads them automatically."

      - alert: QuoratePeerDistrusted
        expr: quorate_finding{name="peer-distrusted"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: two nodes do not trust each other's certificates, so a new link between them would fail."
          action: "Give both nodes the certificate authorities (CAs) for both certificates, and up-to-date revocation lists."

      - alert: QuorateAdminPasswordOutdated
        expr: quorate_finding{name="admin-password-outdated"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's admin password differs from the cluster's, so the node could not rejoin or join."
          action: "Write the current password to `--admin-password-file`, or restart the node with that password in `QUORATE_ADMIN_PASSWORD`."

      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400 and on (job, instance) quorate_finding{name="certificate-expiring"} == 1
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}, about {{ $labels.subject }}: a certificate or revocation list in use expires soon and has not been renewed."
          action: "Replace it."

      - alert: QuorateCertificateExpired
        expr: quorate_finding{name="certificate-expired"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a certificate or revocation list that the node needs has expired, so TLS fails."
          action: "Replace it."

      - alert: QuorateVersionNotRaised
        expr: quorate_finding{name="version-not-raised"} == 1
        for: 1h
        labels: {severity: notice}
        annotations:
          summary: "{{ $labels.instance }}: some members run a later version of the class, but not all members have that version."
          action: "Run the same release of the application on all members; the version is then raised automatically."
