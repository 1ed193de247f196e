# Prometheus alert rules for Quorate. They expect one scrape job per cluster, with "quorate" in its
# name. Each `runbook` is a path in the source; the Debian package has it in /usr/share/doc/quorate.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoQuorum
        expr: (max by (job) (quorate_ready) or 0 * max by (job) (up{job=~".*quorate.*"})) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No controller of {{ $labels.job }} is in a committing quorum
          description: Brokers cannot be fenced and partition leaders cannot change. Run `quorate doctor`.
          runbook: docs/operating/alerts.md#quoratenoquorum
      - alert: QuorateLeaderNotReady
        expr: quorate_ready == 0 and on (job, instance) quorate_raft_state{state="leader"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} leads, but is not ready"
          description: Brokers may have no working controller, although the followers are ready. Run `quorate doctor`.
          runbook: docs/operating/alerts.md#quorateleadernotready
      - alert: QuorateTargetsMissing
        expr: >-
          absent(up{job=~".*quorate.*"})
          or (max by (job) (max_over_time(up{job=~".*quorate.*"}[1h])) unless max by (job) (up{job=~".*quorate.*"}))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus has no targets for {{ or $labels.job "Quorate" }}
          description: No other alert can fire. Check that the controllers exist, and the service discovery.
          runbook: docs/operating/alerts.md#quoratetargetsmissing
      - alert: QuorateOfflinePartitions
        expr: max by (job) (quorate_controller_offline_partitions and quorate_controller_active == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: The status page lists them, with the brokers that they wait for. With an authorizer, only quorate doctor names their topics.
          runbook: docs/operating/alerts.md#quorateofflinepartitions
      - alert: QuorateUnderMinIsr
        expr: max by (job) (quorate_controller_under_min_isr_partitions and quorate_controller_active == 1) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are below their minimum ISR"
          description: They reject acks=all writes. Start the stopped brokers, and stop no other.
          runbook: docs/operating/alerts.md#quorateunderminisr
      - alert: QuorateImpairedBroker
        expr: >-
          max by (job, code, subject) (
          quorate_finding{code=~"stalled-broker|isolated-leader"} and on (job, instance) quorate_controller_active == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.subject }} of {{ $labels.job }} runs, but does not work ({{ $labels.code }})
          description: The partitions that it leads may take no writes. Run `quorate doctor`.
          runbook: docs/operating/alerts.md#quorateimpairedbroker
      - alert: QuorateMetadataError
        expr: quorate_metadata_error == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot replay the metadata log"
          description: It cannot become the active controller. See its log; a newer release may know the record.
          runbook: docs/operating/alerts.md#quoratemetadataerror
      - alert: QuorateRevocationListExpired
        expr: min by (job, instance, source) (quorate_revocation_next_update_timestamp_seconds) < time()
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A revocation list of {{ $labels.instance }} has passed its next update
          description: The list stops admitting peers 15 minutes after that time. Publish a new one.
          runbook: docs/operating/alerts.md#quoraterevocationlistexpired
      - alert: QuorateAlarm
        expr: quorate_alarm{severity="alarm"} > 0 or quorate_alarm{code=~"missing-pool-member|no-fit-spare|empty-log-vote"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: Run `quorate doctor` for the cause and the next step.
          runbook: docs/operating/alerts.md#quoratealarm
      - alert: QuorateFinding
        # Every finding of the active controller that no other rule covers.
        expr: >-
          max by (job, code, subject) (
          quorate_finding{code!~"offline-partitions|under-min-isr|stalled-broker|isolated-leader|frequent-elections|fenced-broker|missing-pool-member|no-fit-spare|empty-log-vote|stalled-disk|stalled-apply|low-disk-space|certificate-expiring"}
          and on (job, instance) quorate_controller_active == 1
          unless on (job, instance, code) quorate_alarm{severity="alarm"})
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }} reports {{ $labels.code }}{{ if ne $labels.subject "-1" }} for node {{ $labels.subject }}{{ end }}'
          description: Run `quorate doctor` for the evidence and the next step.
          runbook: docs/operating/alerts.md#quoratefinding
      - alert: QuorateLowDiskSpace
        expr: quorate_storage_free_bytes < 256 * 2^20 + 2 * quorate_snapshot_created_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space"
          description: The node stops if its log fills the disk. Enlarge the disk, or remove other programs' files.
          runbook: docs/operating/alerts.md#quoratelowdiskspace
      - alert: QuorateNodeDown
        expr: up{job=~".*quorate.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check that the controller is running, and its quorate.http.listener.
          runbook: docs/operating/alerts.md#quoratenodedown
      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0 and on (job) max by (job) (quorate_ready) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready, but its quorum commits"
          description: Its /ready gives the reason.
          runbook: docs/operating/alerts.md#quoratenodenotready
      - alert: QuorateVoterLagging
        expr: max by (job, voter) (quorate_raft_voter_lag_seconds) > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Voter {{ $labels.voter }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind
          description: The quorum tolerates one failure fewer. Run `quorate doctor`.
          runbook: docs/operating/alerts.md#quoratevoterlagging
      - alert: QuorateFrequentElections
        expr: max by (job) (increase(quorate_raft_leader_changes_total[15m])) > 6
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps changing its leader"
          description: The status page gives the reason for each election.
          runbook: docs/operating/alerts.md#quoratefrequentelections
      - alert: QuorateSlowCommits
        expr: histogram_quantile(0.99, sum by (job, le) (rate(quorate_raft_commit_latency_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Commits in {{ $labels.job }} take {{ $value | humanizeDuration }} (99th percentile)
          description: Check the voters' fsync latency, and the network between them.
          runbook: docs/operating/alerts.md#quorateslowcommits
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_storage_fsync_latency_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: An fsync on {{ $labels.instance }} takes {{ $value | humanizeDuration }} (99th percentile)
          description: Give the metadata log a disk of its own.
          runbook: docs/operating/alerts.md#quorateslowdisk
      - alert: QuorateDamagedData
        # Damage that is found at startup is in the first sample, so it is no increase.
        expr: >-
          increase(quorate_storage_damage_found_total[1h]) > 0
          or (quorate_storage_damage_found_total > 0 and time() - process_start_time_seconds < 3600)
          or quorate_storage_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: The node replaces the data by itself. Check its disk.
          runbook: docs/operating/alerts.md#quoratedamageddata
      - alert: QuorateFencedBrokers
        expr: >-
          max by (job) (
          (quorate_controller_fenced_brokers - quorate_controller_retired_brokers)
          and quorate_controller_active == 1) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} are fenced"
          description: Start them. If one is gone for good, drain it, and then unregister it.
          runbook: docs/operating/alerts.md#quoratefencedbrokers
      - alert: QuorateFalseFencings
        expr: sum by (job) (increase(quorate_controller_false_fencings_total[1h])) >= 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps fencing brokers that are alive"
          description: Each time, partitions change their leaders for nothing. `quorate broker list` shows the brokers and the evidence.
          runbook: docs/operating/alerts.md#quoratefalsefencings
      - alert: QuorateUncleanElection
        expr: sum by (job) (increase(quorate_controller_unclean_elections_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} elected a partition leader that was not in sync"
          description: Acknowledged messages may be lost. The active controller's log names the partitions.
          runbook: docs/operating/alerts.md#quorateuncleanelection
      - alert: QuorateRevocationProblem
        expr: max by (job, instance) (quorate_revocation_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A revocation list of {{ $labels.instance }} expires soon, cannot be used, or revokes the node
          description: Run `quorate doctor`, or see the node's log.
          runbook: docs/operating/alerts.md#quoraterevocationproblem
      - alert: QuorateCertificateExpiring
        expr: min by (job, instance, store) (quorate_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A certificate in the {{ $labels.store }} store of {{ $labels.instance }} expires within 14 days
          description: Replace the file. The node reloads it without a restart.
          runbook: docs/operating/alerts.md#quoratecertificateexpiring
