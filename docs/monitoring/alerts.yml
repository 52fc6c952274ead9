# Prometheus alert rules. docs/operations/troubleshooting.md explains each alert.
groups:
  - name: millrace
    rules:
      - alert: MillraceNotReady
        expr: millrace_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not serving clients"
          description: "The broker is starting, stopping or recovering its logs, its disk is stalled, or the cluster refuses it. Read its log and /health/ready."
      - alert: MillraceProblem
        expr: >-
          max by (job, kind) (millrace_problems{severity="critical", scope="cluster", kind!~"disk_failed|offline_replicas|no_controller|no_leader|disk_full|publishers_blocked|store_unavailable"}) > 0
          or millrace_problems{severity="critical", scope="node", kind!~"disk_failed|offline_replicas|no_controller|no_leader|disk_full|publishers_blocked|store_unavailable"} > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.instance $labels.job }} has the problem {{ $labels.kind }}"
          description: "`millrace cluster` prints its causes and its cure."
      - alert: MillraceWarning
        expr: >-
          max by (job, kind) (millrace_problems{severity="warning", scope="cluster", kind!~"under_replicated|corrupt_reads|slow_produce"}) > 0
          or millrace_problems{severity="warning", scope="node", kind!~"under_replicated|corrupt_reads|slow_produce"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.instance $labels.job }} has the problem {{ $labels.kind }}"
          description: "`millrace cluster` prints its causes and its cure."
      - alert: MillraceRestarts
        expr: changes(process_start_time_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in 30 minutes"
          description: "Read the last log lines before each start, and check for out-of-memory kills."
      - alert: MillraceDataDirectoryFailed
        expr: millrace_problems{kind="disk_failed"} > 0
        labels: {severity: critical}
        annotations:
          summary: "a log directory on {{ $labels.instance }} is offline"
          description: "A write or sync failed, or the directory could not be opened; /health/problems names it. Other directories keep working, unless this one has the metadata log. Replace the disk or repair the file system, then restart."
      - alert: MillraceOfflinePartitions
        expr: millrace_problems{kind="offline_replicas"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are offline"
          description: "/health/ready lists them with the reason. Restore their files from a backup, or delete the topic."
      - alert: MillraceNoController
        expr: min by (job) (millrace_problems{kind="no_controller"}) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no active controller"
          description: "A majority of the voters is down or unreachable. Replicated partitions are unavailable, and topics and settings cannot change. Start the missing brokers."
      - alert: MillraceUnservedPartitions
        expr: max by (job) (millrace_problems{kind="no_leader"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.job }} have no leader"
          description: "All brokers with a complete copy are down, or the only copy is lost. millrace_fenced_brokers counts the missing brokers; start them."
      - alert: MillraceUnderReplicated
        expr: max by (job) (millrace_problems{kind="under_replicated"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.job }} are under-replicated"
          description: "A broker is down or lagging; millrace_follower_lag_seconds names it. Do not stop another broker until it has caught up."
      - alert: MillraceDiskFull
        expr: max by (instance) (millrace_problems{kind="disk_full"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "a disk on {{ $labels.instance }} is full and refuses produce requests"
          description: "With several log directories, /health/ready names the full one. Lower retention, delete topics or records, or grow the disk."
      - alert: MillraceDiskFillsUp
        expr: predict_linear(millrace_disk_available_bytes[6h], 24 * 3600) < millrace_disk_reserve_bytes
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "at this rate, a disk on {{ $labels.instance }} will be full within a day"
          description: "Lower retention, delete topics or records, or grow the disk."
      - alert: MillraceDamagedRecords
        expr: increase(millrace_reads_corrupt_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has read damaged records"
          description: "The log names the file and position. Check the disk. `millrace cluster` shows whether the damage is still being repaired."
      - alert: MillraceServerErrors
        expr: sum by (instance, api, error) (increase(millrace_request_errors_total{error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} returns {{ $labels.error }} for {{ $labels.api }}"
          description: "This is a broker fault. The log says what failed, and /health/ready lists offline partitions."
      - alert: MillraceConnectionsRefused
        expr: increase(millrace_connections_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is refusing connections"
          description: "max.connections, max.connections.per.ip or the file descriptor limit (ulimit -n) is reached."
      - alert: MillraceProduceSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millrace_request_seconds_bucket{api="Produce"}[10m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1% of Produce requests to {{ $labels.instance }} take more than a second"
          description: "The disk may be slow. Compare with millrace_commit_write_seconds."
      - alert: MillraceStalls
        expr: rate(millrace_stalls_total[10m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a shard on {{ $labels.instance }} stalls repeatedly"
          description: "A task or another process is occupying a core that serves clients. The log has details at debug level."
      - alert: MillraceLogLinesDropped
        expr: increase(millrace_log_lines_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines"
          description: "The reader of its standard error is slow or has exited."
      - alert: MillracePublishersBlocked
        expr: millrace_problems{kind="publishers_blocked"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "queues on {{ $labels.instance }} take no messages"
          description: "A queue store lacks disk space, memory or in-sync replicas."
      - alert: MillraceQueueStoreLoading
        expr: millrace_problems{kind="store_unavailable"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "a queue store on {{ $labels.instance }} does not finish loading"
          description: "The store cannot commit or read its log."
      - alert: MillraceQueueWithoutConsumers
        expr: delta(millrace_queue_ready[15m]) > 0 and millrace_queue_consumers == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "queue {{ $labels.queue }} in {{ $labels.vhost }} grows and has no consumers"
          description: "Its consumers are down, or it is a dead-letter queue."
      - alert: MillraceFeedBehind
        expr: min_over_time(millrace_feed_due[15m]) > 1000 or min_over_time(millrace_feed_unread[15m]) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "records of topic {{ $labels.topic }} reach their target late or not at all"
          description: "The target is missing, unavailable or full, or it refuses the records."
      - alert: MillraceDeadLettersStuck
        expr: min_over_time(millrace_queue_transferring[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "dead letters of queue {{ $labels.queue }} in {{ $labels.vhost }} are waiting"
          description: "The dead-letter exchange is missing, or a target queue is full."
      - alert: MillraceUploadLag
        expr: millrace_remote_upload_lag_bytes > 10 * 2^30 and deriv(millrace_remote_upload_lag_bytes[30m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uploads more slowly than its producers write"
          description: "The bucket is slow, uploads are limited or delayed by a setting, or a transaction is open."
      - alert: MillraceBackupOld
        expr: max by (job) (millrace_backup_age_seconds) > 25 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The newest complete recovery point is more than a day old"
          description: "A restore would lose all that was written since. Lower this threshold to a few backup intervals."
      - alert: MillraceMqttBacklogFull
        expr: rate(millrace_mqtt_backlog_dropped_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "MQTT sessions on {{ $labels.instance }} drop QoS 1 and 2 messages"
          description: "A client is offline or too slow, and its session is at the backlog limit."
      - alert: MillraceMqttTakeovers
        expr: rate(millrace_mqtt_takeovers_total[5m]) > 0.2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "MQTT clients on {{ $labels.instance }} keep disconnecting each other"
          description: "Several clients use the same client id."
      - alert: MillraceTopologyMemory
        expr: millrace_queue_topology_bytes > 0.8 * millrace_queue_topology_budget_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of memory for queue definitions"
          description: "There are too many queues, exchanges or bindings."
