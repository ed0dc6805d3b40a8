# Each alert is tested with series that fire it and series that do not.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: nodes that are well, with a failover after an hour
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x60 0x60}
      - {series: 'kafkasync_leader{job="k", instance="b"}', values: 0x61 1x59}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="a", pipeline="shop"}', values: 1x60 0x60}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="b", pipeline="shop"}', values: 0x61 1x59}
      - {series: 'kafkasync_pipeline_restarts_total{job="k", instance="a", pipeline="shop", cause="source"}', values: 0x60 1x60}
      - {series: 'kafkasync_pipeline_lag_seconds{job="k", instance="a", pipeline="shop"}', values: 0.1x30 200x3 0.1x90} # a large transaction
      - {series: 'kafkasync_pipeline_slot_retained_bytes{job="k", instance="a", pipeline="shop"}', values: 16e6x120}
      - {series: 'kafkasync_pipeline_gaps_open{job="k", instance="a", pipeline="shop"}', values: 0x10 3x50 0x60}
      - {series: 'kafkasync_pipeline_backfills{job="k", instance="a", pipeline="shop", state="running"}', values: 0x10 3x50 0x60}
      - {series: 'kafkasync_pipeline_backfills{job="k", instance="a", pipeline="shop", state="waiting"}', values: 0x120}
      - {series: 'kafkasync_delayer_late_seconds_bucket{job="k", instance="a", topic="products", delay="300000", le="1"}', values: 0+600x120}
      - {series: 'kafkasync_delayer_late_seconds_count{job="k", instance="a", topic="products", delay="300000"}', values: 0+601x120}
      - {series: 'kafkasync_delayer_resent_total{job="k", instance="a", topic="products", delay="300000"}', values: 0+601x120}
      - {series: 'kafkasync_delayer_waiting{job="k", instance="a", topic="products", delay="300000"}', values: 3000x120}
      - {series: 'kafkasync_delayer_lost_total{job="k", instance="a", topic="products", delay="300000"}', values: 0x120}
      # Changes every half an hour.
      - {series: 'kafkasync_delayer_resent_total{job="k", instance="a", topic="prices", delay="300000"}', values: 0x34 9x29 18x60}
      - {series: 'kafkasync_delayer_waiting{job="k", instance="a", topic="prices", delay="300000"}', values: 0x29 9x4 0x24 9x4 0x60}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 2h, exp_samples: []}

  - name: no leader
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x10 0x10}
      - {series: 'kafkasync_leader{job="k", instance="b"}', values: 0x20}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", job="k", severity="critical"}', value: 1}]

  - name: no node answers
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x10 stale}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", cause="no_metrics", job="k", severity="critical"}', value: 1}

  - name: a job that is renamed
    interval: 5m
    input_series:
      - {series: 'kafkasync_leader{job="old", instance="a"}', values: 1x2 stale}
      - {series: 'kafkasync_leader{job="new", instance="a"}', values: _x3 1x300}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[25h])', eval_time: 25h, exp_samples: []}

  - name: no node was ever scraped
    interval: 1m
    input_series:
      - {series: 'up{job="k", instance="a"}', values: 0x5}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", severity="critical"}', value: 1}]

  - name: installations that die or vanish, beside one that runs and another program that is down
    interval: 5m
    input_series:
      - {series: 'kafkasync_leader{job="staging", instance="s"}', values: 1x300}
      - {series: 'up{job="staging", instance="s"}', values: 1x300}
      - {series: 'kafkasync_leader{job="dead", instance="a"}', values: 1x2 stale}
      - {series: 'up{job="dead", instance="a"}', values: 1x2 0x298}
      - {series: 'kafkasync_leader{job="vanished", instance="b"}', values: 1x2 stale}
      - {series: 'up{job="vanished", instance="b"}', values: 1x2 stale}
      - {series: 'up{job="web", instance="w"}', values: 0x300}
      - {series: 'up{job="staging", instance="sidecar"}', values: 0x300}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", cause="no_metrics", job="dead", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", cause="no_metrics", job="vanished", severity="critical"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25h
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncNoLeader", alertstate="firing", cause="no_metrics", job="dead", severity="critical"}', value: 1}]

  - name: a node that restarts, then dies, and is then removed
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x60}
      - {series: 'kafkasync_member_reachable{job="k", instance="a", member="a"}', values: 1x60}
      - {series: 'kafkasync_member_reachable{job="k", instance="a", member="c"}', values: 1x4 0x2 1x11 0x20 stale}
      - {series: 'kafkasync_leader{job="k", instance="c"}', values: 0x4 stale _ _ 0x11 stale}
      - {series: 'up{job="k", instance="c"}', values: 1x4 0x2 1x11 0x20 stale}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[20m])', eval_time: 20m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncNodeDown", alertstate="firing", job="k", member="c", severity="warning"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 50m, exp_samples: []}

  - name: a node that cannot be scraped, under a leader of a release that does not report its members
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x20}
      - {series: 'kafkasync_leader{job="k", instance="c"}', values: 0x9 stale}
      - {series: 'up{job="k", instance="c"}', values: 1x9 0x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncNodeNotScraped", alertstate="firing", job="k", instance="c", severity="warning"}', value: 1}]

  - name: Kafka is away, so the lag and the log of the primary grow until the pipeline stops
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x120}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="a", pipeline="shop"}', values: 1x100 0x20}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="b", pipeline="shop"}', values: 0x120}
      - {series: 'kafkasync_pipeline_lag_seconds{job="k", instance="a", pipeline="shop"}', values: 0+60x120}
      - {series: 'kafkasync_pipeline_slot_retained_bytes{job="k", instance="a", pipeline="shop"}', values: 0+200e6x120}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncPipelineBehind", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 60m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncPipelineBehind", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncLogFillsTheDisk", alertstate="firing", job="k", pipeline="shop", severity="critical"}', value: 1}
      - expr: ALERTS{alertname="KafkasyncPipelineStopped", alertstate="firing"}
        eval_time: 105m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncPipelineStopped", alertstate="firing", job="k", pipeline="shop", severity="critical"}', value: 1}]

  - name: the log of a primary without a limit grows
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x60}
      - {series: 'kafkasync_pipeline_slot_retained_bytes{job="k", instance="a", pipeline="shop"}', values: 0+67108864x60}
      - {series: 'kafkasync_pipeline_slot_unlimited{job="k", instance="a", pipeline="shop"}', values: 0x16 1x44}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 32m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncLogHasNoLimit", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}]
    alert_rule_test:
      - alertname: KafkasyncLogHasNoLimit
        eval_time: 32m
        exp_alerts:
          - exp_labels: {job: k, pipeline: shop, severity: warning}
            exp_annotations:
              summary: Postgres retains 2GiB of WAL for pipeline shop, without a limit
              description: >-
                The WAL grows by 3.75GiB an hour. A full disk stops the primary.
                Run `ALTER SYSTEM SET max_slot_wal_keep_size = '50GB'`, with a size that the disk has room for, and then `SELECT pg_reload_conf()`.
              runbook_url: https://github.com/kafkasync/kafkasync/blob/main/docs/operations/alerts.md#kafkasyncloghasnolimit

  - name: a pipeline that is paused for maintenance, and then forgotten
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x360}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="a", pipeline="shop"}', values: 1x10 0x350}
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="b", pipeline="shop"}', values: 0x360}
      - {series: 'kafkasync_pipeline_paused{job="k", instance="a", pipeline="shop"}', values: 0x10 1x350}
      - {series: 'kafkasync_pipeline_paused{job="k", instance="b", pipeline="shop"}', values: 0x10 1x350}
      - {series: 'kafkasync_pipeline_lag_seconds{job="k", instance="a", pipeline="shop"}', values: 0x10 0+60x350}
      # Another one stops meanwhile.
      - {series: 'kafkasync_pipeline_streaming{job="k", instance="a", pipeline="billing"}', values: 1x100 0x260}
      - {series: 'kafkasync_pipeline_paused{job="k", instance="a", pipeline="billing"}', values: 0x360}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 90m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 110m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncPipelineStopped", alertstate="firing", job="k", pipeline="billing", severity="critical"}', value: 1}]
      - expr: ALERTS{alertstate="firing", pipeline="shop"}
        eval_time: 5h
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncPipelinePaused", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}]

  - name: a gap that stays open, because the role may not read the table
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x120}
      - {series: 'kafkasync_pipeline_gaps_open{job="k", instance="a", pipeline="shop"}', values: 0x10 2x110}
      - {series: 'kafkasync_pipeline_backfills{job="k", instance="a", pipeline="shop", state="waiting"}', values: 0x10 2x110}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncBackfillWaits", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}]
      - expr: ALERTS{alertname="KafkasyncGapOpen", alertstate="firing"}
        eval_time: 80m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncGapOpen", alertstate="firing", job="k", pipeline="shop", severity="warning"}', value: 1}]

  - name: a pipeline that starts again and again
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x30}
      - {series: 'kafkasync_pipeline_restarts_total{job="k", instance="a", pipeline="shop", cause="source"}', values: 0+1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncPipelineRestarts", alertstate="firing", cause="source", job="k", pipeline="shop", severity="warning"}', value: 1}]

  - name: delay messages that are late, do not come, or are lost
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x60}
      - {series: 'kafkasync_delayer_late_seconds_bucket{job="k", instance="a", topic="late", delay="300000", le="1.0"}', values: 0+90x60}
      - {series: 'kafkasync_delayer_late_seconds_count{job="k", instance="a", topic="late", delay="300000"}', values: 0+100x60}
      - {series: 'kafkasync_delayer_waiting{job="k", instance="a", topic="stuck", delay="300000"}', values: 7x60}
      - {series: 'kafkasync_delayer_resent_total{job="k", instance="a", topic="stuck", delay="300000"}', values: 3x60}
      - {series: 'kafkasync_delayer_lost_total{job="k", instance="a", topic="lost", delay="300000"}', values: 0x30 4x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncDelayMessagesLate", alertstate="firing", delay="300000", job="k", severity="warning", topic="late"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncDelayMessagesStuck", alertstate="firing", delay="300000", job="k", severity="warning", topic="stuck"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncDelayMessagesLost", alertstate="firing", delay="300000", job="k", severity="warning", topic="lost"}', value: 1}

  - name: delay messages that a node finds lost at its start, before it is scraped
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x240}
      - {series: 'kafkasync_delayer_lost_total{job="k", instance="a", topic="lost", delay="300000"}', values: _x90 4x150}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 100m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncDelayMessagesLost", alertstate="firing", delay="300000", job="k", severity="warning", topic="lost"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 160m, exp_samples: []}

  - name: a consumer whose offsets expire, and that is rebuilt
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x30}
      - {series: 'kafkasync_expired_consumers{job="k", instance="a"}', values: 0x10 1x9 0x10}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="KafkasyncOffsetsExpired", alertstate="firing", job="k", severity="warning"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}

  - name: consumer groups that fall behind or have dead letters, beside one that lags only briefly
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x40}
      - {series: 'kafkasync_consumer_lag_seconds{job="k", instance="a", consumer="stopped"}', values: 0+60x20 0x19}
      - {series: 'kafkasync_consumer_lag_seconds{job="k", instance="a", consumer="brief"}', values: 0x10 400x2 0x26}
      - {series: 'kafkasync_consumer_open_dead_letters{job="k", instance="a", consumer="indexer"}', values: 0x10 2x9 0x19}
      - {series: 'kafkasync_consumer_dead_letters_unreadable{job="k", instance="a", consumer="denied"}', values: 0x5 1x14 0x19}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncConsumerStale", alertstate="firing", consumer="stopped", job="k", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncDeadLettersOpen", alertstate="firing", consumer="indexer", job="k", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncDeadLettersUnreadable", alertstate="firing", consumer="denied", job="k", severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: []}

  - name: stores that wait, are behind or refuse documents, beside one that is being filled and one whose troubles pass
    interval: 1m
    input_series:
      - {series: 'kafkasync_leader{job="k", instance="a"}', values: 1x60}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="away"}', values: 1x60}
      - {series: 'kafkasync_store_filling{job="k", instance="a", store="away"}', values: 0x60}
      - {series: 'kafkasync_store_behind_seconds{job="k", instance="a", store="away"}', values: 0+60x60}
      - {series: 'kafkasync_store_refused{job="k", instance="a", store="away"}', values: 0x60}
      - {series: 'kafkasync_store_differences{job="k", instance="a", store="away"}', values: 0x60}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="slow"}', values: 0x60}
      - {series: 'kafkasync_store_filling{job="k", instance="a", store="slow"}', values: 0x60}
      - {series: 'kafkasync_store_behind_seconds{job="k", instance="a", store="slow"}', values: 90x60}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="new"}', values: 0x60}
      - {series: 'kafkasync_store_filling{job="k", instance="a", store="new"}', values: 1x60}
      - {series: 'kafkasync_store_behind_seconds{job="k", instance="a", store="new"}', values: 900x60}
      - {series: 'kafkasync_store_refused{job="k", instance="a", store="picky"}', values: 2x60}
      - {series: 'kafkasync_store_differences{job="k", instance="a", store="picky"}', values: 0x60}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="mended"}', values: 0x27 1x2 0x30}
      - {series: 'kafkasync_store_refused{job="k", instance="a", store="mended"}', values: 0x20 2x12 0x30}
      - {series: 'kafkasync_store_differences{job="k", instance="a", store="mended"}', values: 0x60}
      - {series: 'kafkasync_store_drifting{job="k", instance="a", store="mended"}', values: 1x10 0x50}
      - {series: 'kafkasync_store_drifting{job="k", instance="a", store="stale"}', values: 0x29 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncStoreWaits", alertstate="firing", job="k", severity="critical", store="away"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreBehind", alertstate="firing", job="k", severity="warning", store="slow"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreWrong", alertstate="firing", job="k", severity="warning", store="picky"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreDrift", alertstate="firing", job="k", severity="warning", store="stale"}', value: 1}

  - name: stores that are paused, throttled or unchecked
    interval: 1m
    input_series:
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="paused"}', values: 1x70}
      - {series: 'kafkasync_store_paused{job="k", instance="a", store="paused"}', values: 1x70}
      - {series: 'kafkasync_store_throttled{job="k", instance="a", store="held"}', values: 1x70}
      - {series: 'kafkasync_store_throttled{job="k", instance="a", store="brief"}', values: 0x50 1x20}
      - {series: 'kafkasync_store_unchecked_seconds{job="k", instance="a", store="old"}', values: 300000x70}
      - {series: 'kafkasync_store_unchecked_seconds{job="k", instance="a", store="brief"}', values: 600x70}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", store!=""}
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncStorePaused", alertstate="firing", job="k", severity="warning", store="paused"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreThrottled", alertstate="firing", job="k", severity="warning", store="held"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreUnchecked", alertstate="firing", job="k", severity="warning", store="old"}', value: 1}

  - name: stores beyond their bound or without a staleness, beside one within a raised bound, a brief excess and an initial load
    interval: 1m
    input_series:
      - {series: 'kafkasync_store_stale_seconds{job="k", instance="a", store="pass"}', values: 0+60x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="pass"}', values: 300x30}
      - {series: 'kafkasync_store_behind_seconds{job="k", instance="a", store="pass"}', values: 0x30}
      - {series: 'kafkasync_store_stale_seconds{job="k", instance="a", store="slow"}', values: 90x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="slow"}', values: 60x30}
      - {series: 'kafkasync_store_behind_seconds{job="k", instance="a", store="slow"}', values: 90x30}
      - {series: 'kafkasync_store_stale_seconds{job="k", instance="a", store="away"}', values: 0+60x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="away"}', values: 60x30}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="away"}', values: 1x30}
      - {series: 'kafkasync_store_stale_seconds{job="k", instance="a", store="large"}', values: 900x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="large"}', values: 1200x30}
      - {series: 'kafkasync_store_stale_seconds{job="k", instance="a", store="brief"}', values: 0x27 90x3}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="brief"}', values: 60x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="blind"}', values: 60x30}
      - {series: 'kafkasync_store_stale_bound_seconds{job="k", instance="a", store="new"}', values: 60x30}
      - {series: 'kafkasync_store_filling{job="k", instance="a", store="new"}', values: 1x30}
      - {series: 'kafkasync_store_waiting{job="k", instance="a", store="new"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", store!=""}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncStoreStale", alertstate="firing", job="k", severity="warning", store="pass"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreStale", alertstate="firing", job="k", severity="warning", store="slow"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreWaits", alertstate="firing", job="k", severity="critical", store="away"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreStalenessUnknown", alertstate="firing", job="k", severity="warning", store="blind"}', value: 1}

  - name: a damaged store and a repaired one, beside one whose damage is old
    interval: 1m
    input_series:
      - {series: 'kafkasync_store_damaged{job="k", instance="a", store="emptied"}', values: 0x20 1x10}
      - {series: 'kafkasync_store_damage_total{job="k", instance="a", store="emptied"}', values: 0x20 1x10}
      - {series: 'kafkasync_store_damaged{job="k", instance="a", store="repaired"}', values: 0x30}
      - {series: 'kafkasync_store_damage_total{job="k", instance="a", store="repaired"}', values: 0x20 1x10}
      - {series: 'kafkasync_store_damaged{job="k", instance="a", store="well"}', values: 0x30}
      - {series: 'kafkasync_store_damage_total{job="k", instance="a", store="well"}', values: 2x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", store!=""}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncStoreDamaged", alertstate="firing", job="k", severity="critical", store="emptied"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncStoreWasDamaged", alertstate="firing", job="k", severity="warning", store="repaired"}', value: 1}

  - name: consumers with troubles, beside one that has rebalanced, has retried and is catching up
    interval: 1m
    input_series:
      - {series: 'kafkasync_consumer_up{job="app", instance="x", consumer="down"}', values: 0x30}
      - {series: 'kafkasync_consumer_failing_seconds{job="app", instance="x", consumer="failing", topic="t", partition="0"}', values: 0+60x30}
      - {series: 'kafkasync_consumer_stuck{job="app", instance="x", consumer="hanging", topic="t", partition="0"}', values: 1x30}
      - {series: 'kafkasync_consumer_failing_seconds{job="app", instance="x", consumer="hanging", topic="t", partition="0"}', values: 0x30}
      - {series: 'kafkasync_consumer_lag_messages{job="app", instance="x", consumer="slow", topic="t", partition="0"}', values: 20000+100x30}
      - {series: 'kafkasync_consumer_dead_letters_total{job="app", instance="x", consumer="picky"}', values: 0x20 3x10}
      - {series: 'kafkasync_consumer_up{job="app", instance="x", consumer="well"}', values: 1x27 0x1 1x1}
      - {series: 'kafkasync_consumer_failing_seconds{job="app", instance="x", consumer="well", topic="t", partition="0"}', values: 0x27 30x2}
      - {series: 'kafkasync_consumer_stuck{job="app", instance="x", consumer="well", topic="t", partition="0"}', values: 0x30}
      - {series: 'kafkasync_consumer_lag_messages{job="app", instance="x", consumer="well", topic="t", partition="0"}', values: 900000-1000x30}
      - {series: 'kafkasync_consumer_dead_letters_total{job="app", instance="x", consumer="well"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", consumer!=""}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="KafkasyncConsumerDown", alertstate="firing", consumer="down", instance="x", job="app", severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncConsumerBlocked", alertstate="firing", consumer="failing", job="app", partition="0", severity="critical", topic="t"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncConsumerBlocked", alertstate="firing", consumer="hanging", job="app", partition="0", severity="critical", topic="t"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncConsumerBehind", alertstate="firing", consumer="slow", job="app", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="KafkasyncConsumerDeadLetters", alertstate="firing", consumer="picky", job="app", severity="warning"}', value: 1}
