# For `promtool test rules`. Samples are a minute apart, and each test lists all alerts that fire.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy quorum
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_raft_state{job="quorate",instance="a",state="leader"}', values: 1x90}
      - {series: 'quorate_controller_offline_partitions{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_controller_fenced_brokers{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_controller_retired_brokers{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_controller_unclean_elections_total{job="quorate",instance="a"}', values: 0x90}
      # A demoted broker, the imbalance that it causes, real crashes and one false alarm.
      - {series: 'quorate_controller_broker_demoted{job="quorate",instance="a",broker="1"}', values: 1x90}
      - {series: 'quorate_controller_imbalanced_partitions{job="quorate",instance="a"}', values: 500x90}
      - {series: 'quorate_controller_early_fencings_total{job="quorate",instance="a",evidence="refused"}', values: 0+1x90}
      - {series: 'quorate_controller_false_fencings_total{job="quorate",instance="a"}', values: 0 0 1x90}
      - {series: 'quorate_metadata_error{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_storage_damaged{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_storage_damage_found_total{job="quorate",instance="a"}', values: 0x90}
      - {series: 'process_start_time_seconds{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_raft_leader_changes_total{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_raft_voter_lag_seconds{job="quorate",instance="a",voter="2"}', values: 1x90}
      - {series: 'quorate_alarm{job="quorate",instance="a",severity="warning"}', values: 1x90}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="a",store="key"}', values: 9000000x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="0.1"}', values: 0+9x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="5"}', values: 0+9x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+9x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="0.1"}', values: 0+9x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="5"}', values: 0+9x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+9x90}
    promql_expr_test:
      - expr: &firing 'group by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: []
  - name: no node is ready
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="QuorateNoQuorum"}', value: 1}]
  - name: every node is down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateNoQuorum"}', value: 1}, {labels: '{alertname="QuorateNodeDown"}', value: 1}]
  - name: only the followers are ready
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'up{job="quorate",instance="b"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="b"}', values: 0x90}
      - {series: 'quorate_raft_state{job="quorate",instance="b",state="leader"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="QuorateLeaderNotReady"}', value: 1}]
  - name: a follower is not ready
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'up{job="quorate",instance="b"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="b"}', values: 0x90}
      - {series: 'quorate_raft_state{job="quorate",instance="b",state="leader"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateNodeNotReady"}', value: 1}]
  - name: all targets disappear
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1 1 stale}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="QuorateTargetsMissing"}', value: 1}]
      - expr: *firing
        eval_time: 80m
        exp_samples: [{labels: '{alertname="QuorateTargetsMissing"}', value: 1}]
  - name: the targets of one cluster disappear
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'up{job="quorate-2",instance="a"}', values: 1 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="QuorateTargetsMissing"}', value: 1}]
  - name: offline partitions
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_offline_partitions{job="quorate",instance="a"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="QuorateOfflinePartitions"}', value: 1}]
  - name: partitions below their minimum ISR
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_under_min_isr_partitions{job="quorate",instance="a"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorateUnderMinIsr"}', value: 1}]
  - name: a metadata error
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_metadata_error{job="quorate",instance="a"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="QuorateMetadataError"}', value: 1}]
  - name: an alarm
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_alarm{job="quorate",instance="a",severity="alarm"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateAlarm"}', value: 1}]
  - name: a lagging voter
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_raft_voter_lag_seconds{job="quorate",instance="a",voter="2"}', values: 31x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateVoterLagging"}', value: 1}]
  - name: an election every minute
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_raft_leader_changes_total{job="quorate",instance="a"}', values: 0+1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="QuorateFrequentElections"}', value: 1}]
  - name: slow commits
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="0.1"}', values: 0x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="5"}', values: 0+9x90}
      - {series: 'quorate_raft_commit_latency_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+9x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="QuorateSlowCommits"}', value: 1}]
  - name: a slow disk
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="0.1"}', values: 0x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="5"}', values: 0+9x90}
      - {series: 'quorate_storage_fsync_latency_seconds_bucket{job="quorate",instance="a",le="+Inf"}', values: 0+9x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="QuorateSlowDisk"}', value: 1}]
  - name: damage while running
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_storage_damage_found_total{job="quorate",instance="a"}', values: 0 0 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateDamagedData"}', value: 1}]
  - name: damage at startup
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_storage_damage_found_total{job="quorate",instance="a"}', values: 1x90}
      - {series: 'process_start_time_seconds{job="quorate",instance="a"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateDamagedData"}', value: 1}]
      - expr: *firing
        eval_time: 70m
        exp_samples: []
  - name: damage that is not healed
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_storage_damaged{job="quorate",instance="a"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="QuorateDamagedData"}', value: 1}]
  - name: a fenced broker
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_fenced_brokers{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_retired_brokers{job="quorate",instance="a"}', values: 0x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples: [{labels: '{alertname="QuorateFencedBrokers"}', value: 1}]
  - name: a retired broker, and later a failed one
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_fenced_brokers{job="quorate",instance="a"}', values: 1x20 2x70}
      - {series: 'quorate_controller_retired_brokers{job="quorate",instance="a"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 32m
        exp_samples: [{labels: '{alertname="QuorateFencedBrokers"}', value: 1}]
  - name: repeated false alarms
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_false_fencings_total{job="quorate",instance="a"}', values: 0 0 1 1 2x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="QuorateFalseFencings"}', value: 1}]
  - name: an unclean election
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_unclean_elections_total{job="quorate",instance="a"}', values: 0 0 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: [{labels: '{alertname="QuorateUncleanElection"}', value: 1}]
  - name: a revocation list has a problem
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_revocation_problems{job="quorate",instance="a"}', values: 0x9 1x80}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples: [{labels: '{alertname="QuorateRevocationProblem"}', value: 1}]
  - name: a revocation list expires
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_revocation_next_update_timestamp_seconds{job="quorate",instance="a"}', values: 600x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples: [{labels: '{alertname="QuorateRevocationListExpired"}', value: 1}]
  - name: a certificate expires
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="a",store="key"}', values: 86400x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples: [{labels: '{alertname="QuorateCertificateExpiring"}', value: 1}]
  - name: a stalled broker
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_finding{job="quorate",instance="a",code="stalled-broker",subject="11"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorateImpairedBroker"}', value: 1}]
  - name: a finding without a rule of its own
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_finding{job="quorate",instance="a",code="stalled-moves",subject="11"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorateFinding"}', value: 1}]
  - name: a standby's finding
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_controller_active{job="quorate",instance="a"}', values: 0x90}
      - {series: 'quorate_finding{job="quorate",instance="a",code="under-replicated",subject="11"}', values: 1x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
  - name: no space for two snapshots
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_ready{job="quorate",instance="a"}', values: 1x90}
      - {series: 'quorate_storage_free_bytes{job="quorate",instance="a"}', values: 400000000x90}
      - {series: 'quorate_snapshot_created_bytes{job="quorate",instance="a"}', values: 100000000x90}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="QuorateLowDiskSpace"}', value: 1}]
