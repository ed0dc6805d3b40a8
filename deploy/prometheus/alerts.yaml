# Prometheus alert rules. List this file under rule_files in prometheus.yml, and scrape all nodes of a cluster in one job.
# Adjust the commented thresholds. `promtool test rules alerts_test.yaml` tests the rules.
groups:
  - name: kafkasync
    rules:
      - alert: KafkasyncNoLeader
        expr: sum by (job) (kafkasync_leader) != 1 or absent(kafkasync_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: kafkasync has no leader
          description: >-
            Capture has stopped and Postgres retains WAL, or a node is not scraped. Run `kafkasync status`, and start the nodes
            that it reports as unreachable.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncnoleader

      - alert: KafkasyncNoLeader
        # A job without a running node has no metrics, so only its past shows that it is kafkasync's. It is remembered for
        # two weeks if its targets are down, and for a day if they have vanished, as after you remove an installation.
        # A job whose targets now belong to a new job has been renamed.
        # This is a rule of its own, because the one above must work while a long-term storage is down.
        expr: >-
          max by (job) (
            (
              max_over_time(kafkasync_leader[1d])
              unless on (instance) (kafkasync_leader unless on (job) kafkasync_leader offset 1d)
            )
            or (up == 0 and on (job, instance) max_over_time(kafkasync_leader[2w]))
          )
          unless on (job) kafkasync_leader
        for: 1m
        labels: {severity: critical, cause: no_metrics}
        annotations:
          summary: No node of the job {{ $labels.job }} can be scraped
          description: >-
            Capture has stopped and Postgres retains WAL, or the nodes are not scraped. Run `kafkasync status`, and start the nodes.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncnoleader

      - alert: KafkasyncNodeDown
        expr: min by (job, member) (kafkasync_member_reachable) == 0
        for: 5m # longer than the restart of a node
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.member }} does not answer the leader, or cannot work
          description: >-
            The failure of another node may stop the cluster. `kafkasync status` gives the cause. Start or repair the node,
            or remove it with `kafkasync member remove`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncnodedown

      - alert: KafkasyncNodeNotScraped
        # Not while one of the alerts above explains it.
        expr: >-
          up == 0 and on (job, instance) max_over_time(kafkasync_leader[2w])
          and on (job) kafkasync_leader
          unless on (job) kafkasync_member_reachable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node at {{ $labels.instance }} cannot be scraped
          description: >-
            It is down, or would be unmonitored as the leader. See `kafkasync status`, and the target's error in Prometheus. If
            the node has left the cluster, remove the target.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncnodenotscraped

      - alert: KafkasyncPipelineStopped
        expr: >-
          max by (job, pipeline) (kafkasync_pipeline_streaming) == 0
          unless max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Pipeline {{ $labels.pipeline }} is not streaming
          description: >-
            Consumers get no changes. `kafkasync status` gives the cause, the data at risk and the fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncpipelinestopped

      - alert: KafkasyncPipelinePaused
        expr: max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 4h # longer than your maintenance
        labels: {severity: warning}
        annotations:
          summary: Pipeline {{ $labels.pipeline }} is still paused
          description: >-
            Consumers get no changes, and Postgres retains WAL. If the maintenance is over, run
            `kafkasync pipeline resume {{ $labels.pipeline }}`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncpipelinepaused

      - alert: KafkasyncPipelineRestarts
        expr: sum by (job, pipeline, cause) (increase(kafkasync_pipeline_restarts_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: Pipeline {{ $labels.pipeline }} keeps restarting
          description: >-
            It restarted {{ $value | printf "%.0f" }} times in 15 minutes (cause {{ $labels.cause }}). See `kafkasync status` and
            the leader's log.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncpipelinerestarts

      - alert: KafkasyncPipelineBehind
        # 60: the staleness that you tolerate, in seconds.
        expr: >-
          max by (job, pipeline) (kafkasync_pipeline_lag_seconds) > 60
          unless max by (job, pipeline) (kafkasync_pipeline_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Pipeline {{ $labels.pipeline }} lags by {{ $value | humanizeDuration }}
          description: >-
            Fix any error in `kafkasync status`. If the lag is shrinking, wait for the large transaction or catch-up to finish. If
            it is growing, Kafka is slow or unreachable: check the brokers.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncpipelinebehind

      - alert: KafkasyncLogHasNoLimit
        expr: >-
          max by (job, pipeline) (kafkasync_pipeline_slot_retained_bytes)
          and max by (job, pipeline) (kafkasync_pipeline_slot_unlimited) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Postgres retains {{ $value | humanize1024 }}B of WAL for pipeline {{ $labels.pipeline }}, without a limit
          description: >-
            {{ with printf "max(deriv(kafkasync_pipeline_slot_retained_bytes{job=%q, pipeline=%q}[10m])) * 3600 > 0" $labels.job $labels.pipeline
            | query }}The WAL grows by {{ . | first | value | humanize1024 }}B an hour. {{ end }}A full disk stops the primary.
            Run `ALTER SYSTEM SET max_slot_wal_keep_size = '50GB'`, with a size that the disk has room for, and then `SELECT pg_reload_conf()`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncloghasnolimit

      - alert: KafkasyncLogFillsTheDisk
        # Half of the spare disk space on your primary.
        expr: max by (job, pipeline) (kafkasync_pipeline_slot_retained_bytes) > 10e9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Postgres retains {{ $value | humanize1024 }}B of WAL for pipeline {{ $labels.pipeline }}
          description: >-
            A full disk stops the primary. If the pipeline is stopped or lagging, see `kafkasync status`. Otherwise an open
            transaction holds the WAL, and the leader's log names it. In an emergency, set `max_slot_wal_keep_size`: the lost
            changes become a gap, which a backfill closes.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasynclogfillsthedisk

      - alert: KafkasyncGapOpen
        expr: max by (job, pipeline) (kafkasync_pipeline_gaps_open) > 0
        for: 1h # longer than a backfill of your largest table
        labels: {severity: warning}
        annotations:
          summary: Pipeline {{ $labels.pipeline }} has {{ $value }} open gaps
          description: >-
            Changes were not published, and the backfills that resend the tables have not finished. `kafkasync backfill list`
            shows their progress, and `kafkasync status` what they wait for.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncgapopen

      - alert: KafkasyncBackfillWaits
        expr: max by (job, pipeline) (kafkasync_pipeline_backfills{state="waiting"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A backfill of pipeline {{ $labels.pipeline }} needs an operator
          description: >-
            Its table is unreadable or has lost most of its rows. `kafkasync status` prints the fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncbackfillwaits

      - alert: KafkasyncDelayMessagesLate
        # Newer versions of Prometheus write the bucket bound as 1.0.
        expr: >-
          1 - sum by (job, topic, delay) (rate(kafkasync_delayer_late_seconds_bucket{le=~"1|1.0"}[10m]))
          / sum by (job, topic, delay) (rate(kafkasync_delayer_late_seconds_count[10m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Delay messages of {{ $labels.topic }} are late
          description: >-
            {{ $value | humanizePercentage }} were more than a second late, so stale rows are repaired later. `kafkasync status`
            shows the lateness and its cause.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncdelaymessageslate

      - alert: KafkasyncDelayMessagesStuck
        expr: >-
          sum by (job, topic, delay) (kafkasync_delayer_waiting) > 0
          and sum by (job, topic, delay) (increase(kafkasync_delayer_resent_total[15m])) == 0
        for: 15m # longer than the longest delay of your rules
        labels: {severity: warning}
        annotations:
          summary: Delay messages of {{ $labels.topic }} are stuck
          description: >-
            Up to {{ $value }} are pending. `kafkasync status` gives the cause, such as a topic that rejects writes.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncdelaymessagesstuck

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
            Kafka deleted them before they were due, so a consumer that failed meanwhile may hold stale rows. Resend the topic's
            tables with `kafkasync backfill start`, and raise its `retention.ms`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncdelaymessageslost

      - alert: KafkasyncOffsetsExpired
        expr: max by (job) (kafkasync_expired_consumers) > 0
        labels: {severity: warning}
        annotations:
          summary: Kafka no longer has the offsets or the unread messages of {{ $value }} consumer groups
          description: >-
            Their consumers may skip changes, and are not being rebuilt. `kafkasync status` names them. Start them or run
            `kafkasync consumer rebuild`. For one that is no longer needed, run `kafkasync consumer forget`.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncoffsetsexpired

      - alert: KafkasyncConsumerStale
        # 300: the age that you tolerate, in seconds
        expr: max by (job, consumer) (kafkasync_consumer_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Consumer {{ $labels.consumer }} is {{ $value | humanizeDuration }} behind
          description: >-
            Its destination lacks a change of that age. `kafkasync status` says whether it is stopped, blocked or slow.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncconsumerstale

      - alert: KafkasyncDeadLettersOpen
        expr: max by (job, consumer) (kafkasync_consumer_open_dead_letters) > 0
        labels: {severity: warning}
        annotations:
          summary: Consumer {{ $labels.consumer }} has open dead letters for {{ $value }} rows
          description: >-
            These rows are stale in its destination. `kafkasync status` prints the commands that list and resend them.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncdeadlettersopen

      - alert: KafkasyncDeadLettersUnreadable
        expr: max by (job, consumer) (kafkasync_consumer_dead_letters_unreadable) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The dead letters of consumer {{ $labels.consumer }} cannot be read
          description: >-
            Its rows can be stale without an alert. `kafkasync status` gives the cause, such as a missing ACL.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncdeadlettersunreadable

  # These never fire without stores in the config file.
  - name: kafkasync-stores
    rules:
      - alert: KafkasyncStoreWaits
        expr: max by (job, store) (kafkasync_store_waiting) == 1 unless max by (job, store) (kafkasync_store_paused) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Store {{ $labels.store }} is blocked
          description: >-
            Its documents may go stale. `kafkasync store list` says whether it waits for its target, the database, a process or an
            operator, and gives the fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorewaits

      - alert: KafkasyncStoreStale
        expr: >-
          max by (job, store) (kafkasync_store_stale_seconds > kafkasync_store_stale_bound_seconds)
          unless max by (job, store) (kafkasync_store_waiting) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} lacks changes that are {{ $value | humanizeDuration }} old
          description: >-
            That is more than its bound. `kafkasync status` says where the oldest change waits, and gives the fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorestale

      - alert: KafkasyncStoreStalenessUnknown
        expr: >-
          max by (job, store) (kafkasync_store_stale_bound_seconds unless kafkasync_store_stale_seconds)
          unless max by (job, store) (kafkasync_store_filling + kafkasync_store_waiting) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The staleness of store {{ $labels.store }} is not known
          description: >-
            Its documents could be stale without an alert. That is expected while a store whose table it reads is loading.
            Otherwise, see `kafkasync status` and the leader's log.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorestalenessunknown

      - alert: KafkasyncStoreDamaged
        expr: max by (job, store) (kafkasync_store_damaged) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Documents are missing from the target of store {{ $labels.store }}
          description: >-
            Applications do not find them. `kafkasync status` says whether a repair is running, is postponed or cannot help.
            Find the program that deletes the documents.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstoredamaged

      - alert: KafkasyncStoreWasDamaged
        # A small store is repaired before the alert above fires.
        expr: >-
          max by (job, store) (increase(kafkasync_store_damage_total[1h])) > 0
          unless max by (job, store) (kafkasync_store_damaged) == 1
        labels: {severity: warning}
        annotations:
          summary: Documents of store {{ $labels.store }} went missing in the last hour
          description: >-
            They were restored. `kafkasync events` says when. Find the program that deleted them.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorewasdamaged

      - alert: KafkasyncStoreBehind
        # 60: the lag that you tolerate, in seconds, even if the store is within its bound.
        expr: >-
          max by (job, store) (kafkasync_store_behind_seconds) > 60
          unless max by (job, store) (kafkasync_store_filling + kafkasync_store_waiting) > 0
          unless max by (job, store) (kafkasync_store_stale_seconds > kafkasync_store_stale_bound_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} lags by {{ $value | humanizeDuration }}
          description: >-
            If the lag is shrinking, wait for the bulk change to finish. Otherwise `kafkasync store list` says what the store
            waits for.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorebehind

      - alert: KafkasyncStoreWrong
        expr: max by (job, store) (kafkasync_store_refused + kafkasync_store_differences) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} has missing or stale documents
          description: >-
            They were rejected, or a verification found differences. `kafkasync store list` names them, with the reason and the
            fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorewrong

      - alert: KafkasyncStoreDrift
        expr: max by (job, store) (kafkasync_store_drifting) > 0
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} had stale documents that no change explains
          description: >-
            A background pass has rewritten them. `kafkasync store list` shows example ids and fields, and whether the repair
            has helped.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstoredrift

      - alert: KafkasyncStorePaused
        expr: max by (job, store) (kafkasync_store_paused) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} is still paused
          description: >-
            Its documents are not updated. `kafkasync store list` says when the pause would force a reindex.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorepaused

      - alert: KafkasyncStoreThrottled
        expr: max by (job, store) (kafkasync_store_throttled) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} has been throttled for an hour
          description: >-
            Reindexes, large lookups and passes are waiting. `kafkasync store list` gives the reason.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstorethrottled

      - alert: KafkasyncStoreUnchecked
        # 3 days: raise it if a background pass of your largest store takes longer.
        expr: max by (job, store) (kafkasync_store_unchecked_seconds) > 3 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Store {{ $labels.store }} has completed no pass for {{ $value | humanizeDuration }}
          description: >-
            Stale documents would go unnoticed. Check `kafkasync store list` for a replica or throttle warning, or raise background_share.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncstoreunchecked

  # These never fire unless you scrape a program that registers the collector of package consumer/metrics.
  - name: kafkasync-consumers
    rules:
      - alert: KafkasyncConsumerDown
        expr: min by (job, instance, consumer) (kafkasync_consumer_up) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Consumer {{ $labels.consumer }} on {{ $labels.instance }} is not consuming
          description: >-
            It is not in its group, or cannot use Kafka. Its log gives the cause and the fix.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncconsumerdown

      - alert: KafkasyncConsumerBlocked
        expr: >-
          max by (job, consumer, topic, partition) (kafkasync_consumer_failing_seconds) > 0
          or max by (job, consumer, topic, partition) (kafkasync_consumer_stuck) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Consumer {{ $labels.consumer }} is blocked in partition {{ $labels.partition }} of {{ $labels.topic }}
          description: >-
            Its handler keeps failing or does not return, so the partition's offset stands still. See the consumer's log.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncconsumerblocked

      - alert: KafkasyncConsumerBehind
        # 10000: the lag that you tolerate, in messages. A consumer that is catching up does not fire.
        expr: >-
          sum by (job, consumer) (kafkasync_consumer_lag_messages) > 10000
          unless sum by (job, consumer) (kafkasync_consumer_lag_messages)
          < sum by (job, consumer) (kafkasync_consumer_lag_messages offset 10m)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Consumer {{ $labels.consumer }} lags by {{ $value | humanize }} messages
          description: >-
            The lag is not shrinking. `kafkasync consumer lag {{ $labels.consumer }}` shows the partitions. Make the handler
            faster, or raise the consumer's concurrency.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncconsumerbehind

      - alert: KafkasyncConsumerDeadLetters
        # A counter whose first sample is above 0 has not increased.
        expr: >-
          sum by (job, consumer) (
            increase(kafkasync_consumer_dead_letters_total[1h]) > 0
            or (kafkasync_consumer_dead_letters_total > 0 unless kafkasync_consumer_dead_letters_total offset 1h)
          )
        labels: {severity: warning}
        annotations:
          summary: Consumer {{ $labels.consumer }} has sent messages to its dead-letter topic
          description: >-
            Their rows are stale in the consumer's destination. `kafkasync dlq list` shows the errors, and `kafkasync dlq redrive`
            sends the messages again.
          runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncconsumerdeadletters
