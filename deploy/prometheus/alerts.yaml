# Alerts for Prometheus: name this file under rule_files in prometheus.yml, and scrape every node, all nodes of a cluster
# with the same job. Values that depend on your servers have a comment. `promtool test rules alerts_test.yaml` tests them.
groups:
  - name: kafkasync
    rules:
      - alert: KafkasyncNoLeader
        expr: sum by (job) (kafkasync_leader) != 1 or absent(kafkasync_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of kafkasync leads
          description: >-
            Nothing is read from the database, or a node is not scraped. Run `kafkasync status`: it names the nodes that do not
            answer. Start them. While nothing is read, Postgres keeps its log.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#what-the-status-says-of-the-nodes

      - alert: KafkasyncPipelineStopped
        expr: >-
          max by (job, pipeline) (kafkasync_pipeline_streaming) == 0
          unless max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The pipeline {{ $labels.pipeline }} does not read the log
          description: >-
            Consumers get no changes. `kafkasync status` has the cause, the data at risk and the command that fixes it.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#when-a-pipeline-has-stopped

      - alert: KafkasyncPipelinePaused
        expr: max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 4h # longer than your maintenance
        labels: {severity: warning}
        annotations:
          summary: The pipeline {{ $labels.pipeline }} is still paused
          description: >-
            Consumers get no changes, and Postgres keeps its log. If the maintenance is over, run
            `kafkasync pipeline resume {{ $labels.pipeline }}`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#pausing-a-pipeline

      - alert: KafkasyncPipelineRestarts
        expr: sum by (job, pipeline, cause) (increase(kafkasync_pipeline_restarts_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: The pipeline {{ $labels.pipeline }} starts again and again
          description: >-
            It started {{ $value | printf "%.0f" }} times in 15 minutes because of its {{ $labels.cause }}. Look for the error in
            `kafkasync status` and in the log of the node that leads.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#when-a-pipeline-has-stopped

      - alert: KafkasyncPipelineBehind
        # 60: how old your search index may be, in seconds.
        expr: >-
          max by (job, pipeline) (kafkasync_pipeline_lag_seconds) > 60
          unless max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The pipeline {{ $labels.pipeline }} is {{ $value | humanizeDuration }} behind
          description: >-
            Run `kafkasync status`. If it shows an error, follow it. If the lag shrinks, a large transaction or a catch-up is
            under way: wait. If it grows, Kafka is too slow or does not answer: check its brokers.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#metrics-and-alerts

      - alert: KafkasyncLogFillsTheDisk
        # Half of the space that the disk of your primary has to spare.
        expr: max by (job, pipeline) (kafkasync_pipeline_slot_retained_bytes) > 10e9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Postgres keeps {{ $value | humanize1024 }}B of log for the pipeline {{ $labels.pipeline }}
          description: >-
            A full disk stops the primary. If the pipeline has stopped or is behind, see `kafkasync status`. Otherwise a
            transaction is open: the log of the node that leads names it ("the slot is in danger"). If the disk cannot wait,
            `max_slot_wal_keep_size` limits the log, and the changes beyond it become a gap that is closed later.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/postgres.md#the-log-that-the-slot-keeps

      - alert: KafkasyncGapOpen
        expr: max by (job, pipeline) (kafkasync_pipeline_gaps_open) > 0
        for: 1h # longer than a backfill of your largest table
        labels: {severity: warning}
        annotations:
          summary: The pipeline {{ $labels.pipeline }} has {{ $value }} open gaps
          description: >-
            Changes were not published. The backfills that send these tables again have not ended: `kafkasync backfill list`
            says how far they are, and `kafkasync status` what they wait for.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/backfill.md#gaps

      - alert: KafkasyncBackfillWaits
        expr: max by (job, pipeline) (kafkasync_pipeline_backfills{state="waiting"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A backfill of the pipeline {{ $labels.pipeline }} waits for a person
          description: It cannot read its table, or the table has lost most of its rows. `kafkasync status` prints what to run.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/backfill.md#gaps

      - alert: KafkasyncDelayMessagesLate
        # Newer versions of Prometheus write the bound of a bucket as 1.0.
        expr: >-
          1 - sum by (job, topic, delay) (rate(kafkasync_delayer_late_seconds_bucket{le=~"1|1.0"}[10m]))
          / sum by (job, topic, delay) (rate(kafkasync_delayer_late_seconds_count[10m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The delay messages of {{ $labels.topic }} come late
          description: >-
            {{ $value | humanizePercentage }} of them came more than a second late. What they repair stays wrong for longer.
            `kafkasync status` shows how late they are, and what holds them up.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#delay-messages

      - alert: KafkasyncDelayMessagesStuck
        expr: >-
          sum by (job, topic, delay) (kafkasync_delayer_waiting) > 0
          and sum by (job, topic, delay) (increase(kafkasync_delayer_resent_total[15m])) == 0
        for: 15m # longer than the longest delay of your rules
        labels: {severity: warning}
        annotations:
          summary: No delay message of {{ $labels.topic }} comes any more
          description: >-
            Up to {{ $value }} of them wait. `kafkasync status` names what holds them up, such as a topic that refuses writes.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#delay-messages

      - alert: KafkasyncDelayMessagesLost
        # Losses are mostly found right after a start. A counter whose first sample is above 0 has not increased.
        expr: >-
          sum by (job, topic, delay) (
            increase(kafkasync_delayer_lost_total[1h]) > 0
            or (kafkasync_delayer_lost_total > 0 unless kafkasync_delayer_lost_total offset 1h)
          )
        labels: {severity: warning}
        annotations:
          summary: Delay messages of {{ $labels.topic }} are lost
          description: >-
            Kafka deleted them before they were due, so a consumer that failed meanwhile may store old rows. Send the tables of
            this topic again with `kafkasync backfill start`, and raise `retention.ms` of the topic.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations.md#delay-messages

  # These have no metrics, and so do not fire, while the file has no stores.
  - name: kafkasync-stores
    rules:
      - alert: KafkasyncStoreWaits
        expr: max by (job, store) (kafkasync_store_waiting) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The store {{ $labels.store }} waits
          description: >-
            Its documents may become stale. `kafkasync store list` says whether it waits for its target, the database, a process
            or an order, and what to do.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/stores.md#processes

      - alert: KafkasyncStoreBehind
        # 60: how old your search index may be, in seconds.
        expr: >-
          max by (job, store) (kafkasync_store_behind_seconds) > 60
          unless max by (job, store) (kafkasync_store_filling + kafkasync_store_waiting) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The store {{ $labels.store }} is {{ $value | humanizeDuration }} behind
          description: >-
            If the lag shrinks, many rows have changed at once: wait. Else look at the load of its target and of the database, or
            run more processes of `kafkasync stores`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/stores.md#processes

      - alert: KafkasyncStoreWrong
        expr: max by (job, store) (kafkasync_store_refused + kafkasync_store_differences) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Documents of the store {{ $labels.store }} are missing or old
          description: >-
            They were refused, or a verification has found them wrong. `kafkasync store list` names them, with the reason and the
            command that puts them right.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/stores.md#documents
