# Rules for Prometheus: what somebody should look at, and what to do then. A cluster is a `job`.
groups:
  - name: rookery
    rules:
      - alert: RookeryNoController
        expr: sum by (job) (rookery_quorum_is_controller) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no active controller: no metadata changes"
          what_to_do: "`rookery cluster` names the voters that are away: start a majority of them"
      - alert: RookeryPartitionsOffline
        expr: sum by (job) (rookery_cluster_partitions_offline) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          what_to_do: "`rookery cluster` names them, `rookery why partition TOPIC N` says what they wait for"
      - alert: RookeryRecordsLost
        expr: sum by (job) (rookery_storage_nowhere_sound_batches) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} stored batches of {{ $labels.job }} are damaged on every replica"
          what_to_do: "`GET /admin/v1/scrub` of the node names one; look for another copy before retention takes it"
      - alert: RookeryWritesRefused
        expr: sum by (job) (rookery_replica_under_min_isr) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} refuse acks=all"
          what_to_do: "Too few replicas are in sync: `rookery broker list` says which broker is missing, and why"
      - alert: RookeryDiskFull
        expr: rookery_storage_space_level > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is short of disk space and refuses records"
          what_to_do: "Make room, delete topics, or shorten retention; it goes on by itself then"
      - alert: RookeryDiskFullSoon
        expr: predict_linear(rookery_storage_available_bytes[6h], 24 * 3600) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day if that goes on"
          what_to_do: "Shorten retention, add a broker and `rookery reassign balance`, or a larger disk"
      - alert: RookeryDirectoryOffline
        expr: rookery_storage_offline == 1 or rookery_quorum_offline == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A data directory of {{ $labels.instance }} cannot be used"
          what_to_do: "`rookery why broker ID` and the node's log name the disk's error"
      - alert: RookeryDiskHangs
        expr: rookery_storage_oldest_unfinished_commit_seconds > 1
        labels: { severity: warning }
        annotations:
          summary: "A write of {{ $labels.instance }} has not come back for {{ $value }} s; its leaderships move"
          what_to_do: "Look at the disk, and at who else writes to it"
      - alert: RookeryWritesStalled
        expr: rookery_storage_writes_stopped == 1 or rookery_storage_delayed_write_bytes_per_second > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} holds writes up: its disk does not take what is in memory fast enough"
          what_to_do: "`rookery doctor` measures the disk; look at who else writes to it, or move leaders away: `rookery reassign balance`"
      - alert: RookeryUnderReplicated
        expr: sum by (job) (rookery_replica_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} lack a replica in sync"
          what_to_do: "`rookery broker list` says which broker lags, and why"
      - alert: RookeryBrokerFenced
        expr: sum by (job) (rookery_cluster_brokers{state="fenced"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} are out of service"
          what_to_do: "`rookery why broker ID`; if it is gone for good: `rookery broker drain ID` and `remove ID`"
      - alert: RookeryNodeBehind
        expr: rookery_quorum_applied_offset < on (job) group_left () (max by (job) (rookery_quorum_applied_offset) - 100)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not follow the cluster's metadata"
          what_to_do: "It may be cut off from the voters: `rookery health` asked of that node"
      - alert: RookeryVoterBehind
        expr: max by (job, node) (rookery_quorum_voter_lag_entries) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Voter {{ $labels.node }} of {{ $labels.job }} has not caught up for 5 minutes: the quorum bears one failure less"
          what_to_do: "`rookery cluster` says whether it can be reached; if it is gone for good, give its vote to another: `rookery quorum`"
      - alert: RookeryElections
        expr: max by (job) (changes(rookery_quorum_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has elected a controller {{ $value }} times within 15 minutes"
          what_to_do: "Voters lose sight of their leader: look at `rookery_quorum_write_seconds`, and at the network between them"
      - alert: RookeryMemorySpent
        expr: rate(rookery_memory_spent_total[1m]) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Clients of {{ $labels.instance }} have been waiting for memory for 15 minutes: {{ $labels.part }}"
          what_to_do: "docs/memory.md says for each part whether a larger `memory.budget` helps, or a faster disk"
      - alert: RookeryStateNearLimit
        expr: rookery_memory_state_bytes / rookery_memory_state_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.kind }} of {{ $labels.instance }} use {{ $value | humanizePercentage }} of their memory limit"
          what_to_do: "Look for a client that keeps creating groups or producers, or raise the limit; `rookery health` names the settings"
      - alert: RookeryStateRefused
        expr: increase(rookery_memory_state_refused_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses new {{ $labels.kind }}: their memory limit is reached"
          what_to_do: "The node's log names a refused id and the limit; docs/memory.md says how to free the memory"
      - alert: RookerySlowCommits
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(rookery_storage_commit_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Every hundredth synced write of {{ $labels.instance }} takes over {{ $value }} s"
          what_to_do: "`rookery doctor` measures the disk; records wait for it on every replica"
  # How many records each group is behind. Leaders tell where their partitions end, coordinators what was committed: all brokers are to be looked at with
  # `params: { partitions: ["true"] }`.
  - name: rookery-groups
    rules:
      - record: rookery:group_lag:records
        expr: >-
          clamp_min(
            max by (job, topic, partition) (rookery_partition_high_watermark)
            - on (job, topic, partition) group_right ()
            max by (job, group, topic, partition) (rookery_group_committed_offset),
            0)
