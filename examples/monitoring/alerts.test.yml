# Run with: promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: one node fails, and later the manager that serves all scrapes
    interval: 1m
    input_series:
      - series: 'up{job="skein", hostname="n1"}'
        values: 1x10 0x10
      - series: 'up{job="skein", hostname="n2"}'
        values: 0x21
    alert_rule_test:
      - { alertname: SkeinNodeNotScraped, eval_time: 4m, exp_alerts: [] }
      - alertname: SkeinNodeNotScraped
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n2, severity: warning }
            exp_annotations:
              summary: Node n2 cannot be scraped. Run "skein node ls".
      - { alertname: SkeinMetricsMissing, eval_time: 10m, exp_alerts: [] }
      - { alertname: SkeinNodeNotScraped, eval_time: 20m, exp_alerts: [] }
      - alertname: SkeinMetricsMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: No node can be scraped. Check that a manager is up and accepts the token.

  - name: a collector fails
    interval: 1m
    input_series:
      - series: 'skein_collector_success{job="skein", hostname="n1", collector="containers"}'
        values: 0x20
      - series: 'skein_collector_success{job="skein", hostname="n1", collector="raft"}'
        values: 1x20
    alert_rule_test:
      - alertname: SkeinCollectorFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, collector: containers, severity: warning }
            exp_annotations:
              summary: Node n1 cannot read its containers metrics. See its log.

  - name: one of two managers loses its leader
    interval: 1m
    input_series:
      - series: 'skein_problems{job="skein", instance="m1", kind="no-leader"}'
        values: 0x10 1x10
      - series: 'skein_problems{job="skein", instance="m2", kind="no-leader"}'
        values: 0x20
    alert_rule_test:
      - { alertname: SkeinQuorumLost, eval_time: 10m, exp_alerts: [] }
      - alertname: SkeinQuorumLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: skein, severity: critical }
            exp_annotations:
              summary: A manager has no leader, so it cannot replace failed tasks. Run "skein status".
      - { alertname: SkeinProblem, eval_time: 20m, exp_alerts: [] }

  - name: a problem that two managers report fires once, and a brief one does not fire
    interval: 1m
    input_series:
      - series: 'skein_problems{job="skein", instance="m1", kind="crash-loop"}'
        values: 1x10 0x5
      - series: 'skein_problems{job="skein", instance="m2", kind="crash-loop"}'
        values: 1x10 0x5
      - series: 'skein_problems{job="skein", instance="m1", kind="replicas-missing"}'
        values: 0x3 1x2 0x9
    alert_rule_test:
      - alertname: SkeinProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: skein, kind: crash-loop, severity: warning }
            exp_annotations:
              summary: The swarm has a problem of the kind crash-loop. Run "skein status".
      - { alertname: SkeinProblem, eval_time: 12m, exp_alerts: [] }

  - name: an offline site fires without the problems that it includes
    interval: 1m
    input_series:
      - series: 'skein_problems{job="skein", instance="m1", kind="site-offline"}'
        values: 1x10
      - series: 'skein_problems{job="skein", instance="m1", kind="node-down"}'
        values: 3x10
      - series: 'skein_problems_included{job="skein", instance="m1", kind="node-down"}'
        values: 3x10
    alert_rule_test:
      - alertname: SkeinProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: skein, kind: site-offline, severity: warning }
            exp_annotations:
              summary: The swarm has a problem of the kind site-offline. Run "skein status".

  - name: a service is down unless it was scaled to zero
    interval: 1m
    input_series:
      - series: 'skein_service_replicas_desired{job="skein", service="web"}'
        values: 2x20
      - series: 'skein_service_replicas_running{job="skein", service="web"}'
        values: 1x10 0x10
      - series: 'skein_service_replicas_running{job="skein", service="web", instance="stale"}'
        values: 1x20
      - series: 'skein_raft_has_leader{job="skein", instance="stale"}'
        values: 0x20
      - series: 'skein_service_replicas_desired{job="skein", service="idle"}'
        values: 0x20
      - series: 'skein_service_replicas_running{job="skein", service="idle"}'
        values: 0x20
    alert_rule_test:
      - { alertname: SkeinServiceDown, eval_time: 10m, exp_alerts: [] }
      - alertname: SkeinServiceDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: skein, service: web, severity: critical }
            exp_annotations:
              summary: Service web has no running replica. Run "skein explain web".

  - name: the leadership moves back and forth
    interval: 1m
    input_series:
      - series: 'skein_raft_leadership_won_total{job="skein", instance="m1"}'
        values: 0x30 1x9 2x4 3x9
      - series: 'skein_raft_leadership_won_total{job="skein", instance="m2"}'
        values: 0x42 1x4 2x9
    alert_rule_test:
      - { alertname: SkeinLeaderUnstable, eval_time: 35m, exp_alerts: [] }
      - { alertname: SkeinLeaderUnstable, eval_time: 44m, exp_alerts: [] }
      - alertname: SkeinLeaderUnstable
        eval_time: 50m
        exp_alerts:
          - exp_labels: { job: skein, severity: warning }
            exp_annotations:
              summary: The leader changed more than three times in 30 minutes. Check the disks and links of the managers.

  - name: one daemon restarts once, and another repeatedly
    interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="skein", hostname="n1"}'
        values: 0x5 300x15
      - series: 'process_start_time_seconds{job="skein", hostname="n2"}'
        values: 0+60x20
    alert_rule_test:
      - alertname: SkeinDaemonRestarting
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n2, severity: warning }
            exp_annotations:
              summary: The daemon on n2 restarted more than twice in 30 minutes.

  - name: a node runs out of memory
    interval: 1m
    input_series:
      - series: 'node_memory_MemTotal_bytes{job="skein", hostname="n1"}'
        values: 1000x40
      - series: 'node_memory_MemAvailable_bytes{job="skein", hostname="n1"}'
        values: 110x20 90x20
    alert_rule_test:
      - { alertname: SkeinNodeMemoryLow, eval_time: 20m, exp_alerts: [] }
      - alertname: SkeinNodeMemoryLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, severity: warning }
            exp_annotations:
              summary: Node n1 has less than 10% of its memory available.

  - name: one disk fills up, and another stays as full as it is
    interval: 1m
    input_series:
      - series: 'node_filesystem_size_bytes{job="skein", hostname="n1", mountpoint="/data"}'
        values: 1000x90
      - series: 'node_filesystem_avail_bytes{job="skein", hostname="n1", mountpoint="/data"}'
        values: 390-1x90
      - series: 'node_filesystem_size_bytes{job="skein", hostname="n2", mountpoint="/data"}'
        values: 1000x90
      - series: 'node_filesystem_avail_bytes{job="skein", hostname="n2", mountpoint="/data"}'
        values: 200x90
    alert_rule_test:
      - alertname: SkeinDiskFillingUp
        eval_time: 90m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, mountpoint: /data, severity: warning }
            exp_annotations:
              summary: At this rate, /data on n1 will be full within a day.

  - name: one disk is slow, and another is idle
    interval: 1m
    input_series:
      - series: 'skein_raft_log_write_seconds_sum{job="skein", hostname="n1"}'
        values: 0+6x20
      - series: 'skein_raft_log_write_seconds_count{job="skein", hostname="n1"}'
        values: 0+10x20
      - series: 'skein_raft_log_write_seconds_sum{job="skein", hostname="n2"}'
        values: 9x20
      - series: 'skein_raft_log_write_seconds_count{job="skein", hostname="n2"}'
        values: 9x20
    alert_rule_test:
      - alertname: SkeinDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, severity: warning }
            exp_annotations:
              summary: Writes to the Raft log on n1 take more than half a second on average.

  - name: only a container with a memory limit can be near it
    interval: 1m
    input_series:
      - series: 'container_memory_working_set_bytes{job="skein", hostname="n1", name="db"}'
        values: 95x20
      - series: 'container_spec_memory_limit_bytes{job="skein", hostname="n1", name="db"}'
        values: 100x20
      - series: 'container_memory_working_set_bytes{job="skein", hostname="n1", name="web"}'
        values: 95x20
      - series: 'container_spec_memory_limit_bytes{job="skein", hostname="n1", name="web"}'
        values: 0x20
    alert_rule_test:
      - alertname: SkeinContainerNearMemoryLimit
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, name: db, severity: warning }
            exp_annotations:
              summary: Container db on n1 uses more than 90% of its memory limit.

  - name: a container is throttled more and more
    interval: 1m
    input_series:
      - series: 'container_cpu_cfs_periods_total{job="skein", hostname="n1", name="db"}'
        values: 0+600x50
      - series: 'container_cpu_cfs_throttled_periods_total{job="skein", hostname="n1", name="db"}'
        values: 0+100x20 2500+500x29
    alert_rule_test:
      - { alertname: SkeinContainerThrottled, eval_time: 20m, exp_alerts: [] }
      - alertname: SkeinContainerThrottled
        eval_time: 50m
        exp_alerts:
          - exp_labels: { job: skein, hostname: n1, name: db, severity: warning }
            exp_annotations:
              summary: Container db on n1 is at its CPU limit more than half of the time.
