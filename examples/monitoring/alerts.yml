# Alert rules for the job in prometheus.yml. Test changes with: promtool test rules alerts.test.yml
# Every manager reports the same figures for the swarm, so the rules combine them with max.
groups:
  - name: skein-scrapes
    rules:
      - alert: SkeinMetricsMissing
        expr: absent(up{job="skein"} == 1)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: No node can be scraped. Check that a manager is up and accepts the token.

      # This rule is silent while all scrapes fail, because the cause is then the manager.
      - alert: SkeinNodeNotScraped
        expr: up{job="skein"} == 0 and on (job) up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.hostname }} cannot be scraped. Run "skein node ls".

      - alert: SkeinCollectorFailing
        expr: skein_collector_success == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.hostname }} cannot read its {{ $labels.collector }} metrics. See its log.

  - name: skein-swarm
    rules:
      - alert: SkeinQuorumLost
        expr: max by (job) (skein_problems{kind=~"quorum-lost|no-leader"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: A manager has no leader, so it cannot replace failed tasks. Run "skein status".

      # An offline site is one alert, so the problems that it includes are subtracted.
      - alert: SkeinProblem
        expr: |
          max by (job, kind) (skein_problems - skein_problems_included or skein_problems{kind!~"quorum-lost|no-leader"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The swarm has a problem of the kind {{ $labels.kind }}. Run "skein status".

      # A manager without a leader is ignored, because its figures are stale.
      - alert: SkeinServiceDown
        expr: |
          max by (job, service) (skein_service_replicas_running unless on (instance) skein_raft_has_leader == 0) == 0
          and max by (job, service) (skein_service_replicas_desired) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Service {{ $labels.service }} has no running replica. Run "skein explain {{ $labels.service }}".

      # The limit is 3.5 because increase() extrapolates.
      - alert: SkeinLeaderUnstable
        expr: sum by (job) (increase(skein_raft_leadership_won_total[30m])) > 3.5
        labels: { severity: warning }
        annotations:
          summary: The leader changed more than three times in 30 minutes. Check the disks and links of the managers.

  - name: skein-nodes
    rules:
      - alert: SkeinDaemonRestarting
        expr: changes(process_start_time_seconds{job="skein"}[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: The daemon on {{ $labels.hostname }} restarted more than twice in 30 minutes.

      - alert: SkeinNodeMemoryLow
        expr: node_memory_MemAvailable_bytes{job="skein"} / node_memory_MemTotal_bytes < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.hostname }} has less than 10% of its memory available.

      - alert: SkeinDiskFillingUp
        expr: |
          node_filesystem_avail_bytes{job="skein"} / node_filesystem_size_bytes < 0.4
          and predict_linear(node_filesystem_avail_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: At this rate, {{ $labels.mountpoint }} on {{ $labels.hostname }} will be full within a day.

      - alert: SkeinDiskSlow
        expr: rate(skein_raft_log_write_seconds_sum[15m]) / rate(skein_raft_log_write_seconds_count[15m]) > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Writes to the Raft log on {{ $labels.hostname }} take more than half a second on average.

  - name: skein-containers
    rules:
      - alert: SkeinContainerNearMemoryLimit
        expr: container_memory_working_set_bytes{job="skein"} / (container_spec_memory_limit_bytes > 0) > 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Container {{ $labels.name }} on {{ $labels.hostname }} uses more than 90% of its memory limit.

      - alert: SkeinContainerThrottled
        expr: |
          rate(container_cpu_cfs_throttled_periods_total{job="skein"}[5m])
          / rate(container_cpu_cfs_periods_total[5m]) > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Container {{ $labels.name }} on {{ $labels.hostname }} is at its CPU limit more than half of the time.
