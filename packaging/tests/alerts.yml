# For `promtool test rules`: every rule fires on a broken cluster, and none on a healthy one.
rule_files:
  - ../monitoring/alerts.yml

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="slipway"}', values: '0x90' }
      - { series: 'slipway_conditions_evaluated_timestamp_seconds', values: '0x90' }
      - { series: 'slipway_condition_open{severity="critical"}', values: '1x90' }
      - { series: 'slipway_condition_open{severity="warning"}', values: '1x90' }
      - { series: 'slipway_host_up{host="a"}', values: '0x90' }
      - { series: 'slipway_host_up{host="b"}', values: '1x90' }
      - { series: 'slipway_host_sampled{host="b"}', values: '0x90' }
      - { series: 'slipway_host_disk_bytes', values: '100x90' }
      - { series: 'slipway_host_disk_free_bytes', values: '9x90' }
      - { series: 'slipway_host_inodes', values: '100x90' }
      - { series: 'slipway_host_inodes_free', values: '9x90' }
      - { series: 'slipway_host_memory_bytes', values: '100x90' }
      - { series: 'slipway_host_memory_available_bytes', values: '4x90' }
      - { series: 'slipway_store_full', values: '1x90' }
      - { series: 'slipway_store_leader_changes_total', values: '0+1x90' }
      - { series: 'slipway_app_jobs{app="a",type="web",state="up"}', values: '1x90' }
      - { series: 'slipway_app_jobs_desired{app="a",type="web"}', values: '2x90' }
      - { series: 'slipway_app_deploying{app="a"}', values: '0x90' }
      - { series: 'slipway_app_requests_total{app="a",class="2xx"}', values: '0+90x90' }
      - { series: 'slipway_app_requests_total{app="a",class="5xx"}', values: '0+10x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="2.5"}', values: '0+90x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="5"}', values: '0+100x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="+Inf"}', values: '0+100x90' }
      - { series: 'slipway_certificate_expiry_timestamp_seconds{source="upload"}', values: '500000x90' }
      - { series: 'slipway_certificate_expiry_timestamp_seconds{source="acme"}', values: '50000x90' }
      - { series: 'slipway_datastore_serving{datastore="a"}', values: '0x90' }
      - { series: 'slipway_datastore_serving{datastore="b"}', values: '1x90' }
      - { series: 'slipway_datastore_members_desired{datastore="b"}', values: '3x90' }
      - { series: 'slipway_datastore_members_ready{datastore="b"}', values: '2x90' }
      - { series: 'slipway_backup_interval_seconds', values: '60x90' }
      - { series: 'slipway_backup_last_success_timestamp_seconds', values: '-9000x90' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 89m
        exp_samples:
          - { labels: '{alertname="SlipwayUnreachable"}', value: 1 }
          - { labels: '{alertname="SlipwayConditionsStale"}', value: 1 }
          - { labels: '{alertname="SlipwayConditionCritical"}', value: 1 }
          - { labels: '{alertname="SlipwayConditionWarning"}', value: 1 }
          - { labels: '{alertname="SlipwayHostDown"}', value: 1 }
          - { labels: '{alertname="SlipwayHostNotSampled"}', value: 1 }
          - { labels: '{alertname="SlipwayHostDiskLow"}', value: 1 }
          - { labels: '{alertname="SlipwayHostInodesLow"}', value: 1 }
          - { labels: '{alertname="SlipwayHostMemoryLow"}', value: 1 }
          - { labels: '{alertname="SlipwayStoreFull"}', value: 1 }
          - { labels: '{alertname="SlipwayStoreLeaderFlapping"}', value: 1 }
          - { labels: '{alertname="SlipwayAppJobsMissing"}', value: 1 }
          - { labels: '{alertname="SlipwayAppErrors"}', value: 1 }
          - { labels: '{alertname="SlipwayAppSlow"}', value: 1 }
          - { labels: '{alertname="SlipwayCertificateExpiring"}', value: 2 }
          - { labels: '{alertname="SlipwayDatastoreDown"}', value: 1 }
          - { labels: '{alertname="SlipwayDatastoreDegraded"}', value: 1 }
          - { labels: '{alertname="SlipwayBackupOld"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'up{job="slipway"}', values: '1x90' }
      - { series: 'slipway_conditions_evaluated_timestamp_seconds', values: '0+60x90' }
      - { series: 'slipway_condition_open{severity="critical"}', values: '1x9' }
      - { series: 'slipway_condition_open{severity="warning"}', values: '_x88 1 1' }
      - { series: 'slipway_host_up{host="a"}', values: '1x90' }
      - { series: 'slipway_host_up{host="b"}', values: '1x90' }
      - { series: 'slipway_host_sampled{host="b"}', values: '1x90' }
      - { series: 'slipway_host_disk_bytes', values: '100x90' }
      - { series: 'slipway_host_disk_free_bytes', values: '11x90' }
      - { series: 'slipway_host_inodes', values: '0x90' }
      - { series: 'slipway_host_inodes_free', values: '0x90' }
      - { series: 'slipway_host_memory_bytes', values: '100x90' }
      - { series: 'slipway_host_memory_available_bytes', values: '6x90' }
      - { series: 'slipway_store_full', values: '0x90' }
      - { series: 'slipway_store_leader_changes_total', values: '9x80 0 1x9' }
      - { series: 'slipway_app_jobs{app="a",type="web",state="up"}', values: '1x90' }
      - { series: 'slipway_app_jobs_desired{app="a",type="web"}', values: '2x90' }
      - { series: 'slipway_app_deploying{app="a"}', values: '1x90' }
      - { series: 'slipway_app_requests_total{app="a",class="2xx"}', values: '0+99x90' }
      - { series: 'slipway_app_requests_total{app="a",class="5xx"}', values: '0+1x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="2.5"}', values: '0+99x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="5"}', values: '0+100x90' }
      - { series: 'slipway_app_request_seconds_bucket{app="a",le="+Inf"}', values: '0+100x90' }
      - { series: 'slipway_certificate_expiry_timestamp_seconds{source="upload"}', values: '2000000x90' }
      - { series: 'slipway_certificate_expiry_timestamp_seconds{source="acme"}', values: '500000x90' }
      - { series: 'slipway_datastore_serving{datastore="a"}', values: '1x90' }
      - { series: 'slipway_datastore_serving{datastore="b"}', values: '1x90' }
      - { series: 'slipway_datastore_members_desired{datastore="b"}', values: '3x90' }
      - { series: 'slipway_datastore_members_ready{datastore="b"}', values: '3x90' }
      - { series: 'slipway_backup_interval_seconds', values: '60x90' }
      - { series: 'slipway_backup_last_success_timestamp_seconds', values: '0+60x90' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 89m
        exp_samples: []
