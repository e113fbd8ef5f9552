# Prometheus alert rules for Slipway. The scrape job must be named `slipway`.
groups:
  # The conditions that Slipway detects itself, and the two failures that would hide them.
  - name: slipway-conditions
    rules:
      - alert: SlipwayUnreachable
        expr: up{job="slipway"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The API at {{ $labels.instance }} cannot be scraped"
          description: "Run `slipway doctor` on a host, and check that the token has not expired."

      - alert: SlipwayConditionsStale
        expr: time() - slipway_conditions_evaluated_timestamp_seconds > 300
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No host evaluates the cluster's health"
          description: "Run `slipway doctor` on a host."

      - alert: SlipwayConditionCritical
        expr: slipway_condition_open{severity="critical"} > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}: {{ $labels.code }}"
          description: "`slipway doctor` shows the evidence, and `slipway explain {{ $labels.code }}` the remedy."

      - alert: SlipwayConditionWarning
        expr: slipway_condition_open{severity="warning"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.subject }}: {{ $labels.code }}"
          description: "`slipway doctor` shows the evidence, and `slipway explain {{ $labels.code }}` the remedy."

  # Thresholds to adapt. Most overlap with a condition, so delete those that you do not want twice.
  - name: slipway-thresholds
    rules:
      - alert: SlipwayHostDown
        expr: slipway_host_up == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Host {{ $labels.host }} is unreachable"
          description: "`slipway status` shows the hosts."

      - alert: SlipwayHostNotSampled
        expr: slipway_host_sampled == 0 and slipway_host_up == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Host {{ $labels.host }} reports no metrics"
          description: "`slipway status` shows whether it responds, and its version."

      - alert: SlipwayHostDiskLow
        expr: slipway_host_disk_free_bytes / slipway_host_disk_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Host {{ $labels.host }} has less than 10 % of its disk free"
          description: "Free some space, or enlarge the disk."

      - alert: SlipwayHostInodesLow
        expr: slipway_host_inodes_free / slipway_host_inodes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Host {{ $labels.host }} has less than 10 % of its inodes free"
          description: "Remove files, or enlarge the disk."

      - alert: SlipwayHostMemoryLow
        expr: slipway_host_memory_available_bytes / slipway_host_memory_bytes < 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Host {{ $labels.host }} has less than 5 % of its memory available"
          description: "`slipway top -A` shows the largest jobs."

      - alert: SlipwayStoreFull
        expr: slipway_store_full == 1
        labels:
          severity: critical
        annotations:
          summary: "The store on {{ $labels.host }} refuses writes"
          description: "Run `slipway doctor` on that host."

      - alert: SlipwayStoreLeaderFlapping
        expr: increase(slipway_store_leader_changes_total[30m]) > 5
        labels:
          severity: warning
        annotations:
          summary: "The store on {{ $labels.host }} often changes its leader"
          description: "Check the network between the hosts, and the latency of their disks."

      - alert: SlipwayAppJobsMissing
        expr: >-
          slipway_app_jobs{state="up"} < ignoring (state) slipway_app_jobs_desired
          unless on (instance, app) slipway_app_deploying == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }} has fewer {{ $labels.type }} jobs than it should"
          description: "`slipway ps --app {{ $labels.app }}` shows the reason."

      - alert: SlipwayAppErrors
        expr: >-
          sum by (instance, app) (rate(slipway_app_requests_total{class="5xx"}[5m]))
          / (sum by (instance, app) (rate(slipway_app_requests_total[5m])) > 0.1) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.app }} fail"
          description: "`slipway log --app {{ $labels.app }}` shows the app's output."

      - alert: SlipwayAppSlow
        expr: histogram_quantile(0.95, sum by (instance, app, le) (rate(slipway_app_request_seconds_bucket[5m]))) > 2.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.app }} take over 2.5 s"
          description: "`slipway metrics --app {{ $labels.app }}` shows its load."

      - alert: SlipwayCertificateExpiring
        expr: >-
          slipway_certificate_expiry_timestamp_seconds - time() < 86400 * 14
          and slipway_certificate_expiry_timestamp_seconds{source="upload"}
          or slipway_certificate_expiry_timestamp_seconds - time() < 86400
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.domain }} expires soon, or has expired"
          description: "Upload a new certificate, or check the renewal with `slipway acme`."

      - alert: SlipwayDatastoreDown
        expr: slipway_datastore_serving == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Datastore {{ $labels.datastore }} serves no clients"
          description: "`slipway doctor` shows the reason."

      - alert: SlipwayDatastoreDegraded
        expr: slipway_datastore_members_ready < slipway_datastore_members_desired and slipway_datastore_serving == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Datastore {{ $labels.datastore }} lacks a replica"
          description: "`slipway doctor` shows the reason."

      - alert: SlipwayBackupOld
        expr: time() - slipway_backup_last_success_timestamp_seconds > 2 * slipway_backup_interval_seconds + 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Scheduled backups are overdue"
          description: "`slipway backups` shows the last attempt."
