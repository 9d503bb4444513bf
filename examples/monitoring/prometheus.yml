# Discovers every node of a swarm and scrapes it through a manager. The name skein-manager must lead to a manager
# that runs with --metrics-addr and --metrics-token-file. See docs/reference/monitoring.md.
global:
  scrape_interval: 30s
  scrape_timeout: 20s
  evaluation_interval: 30s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: skein
    authorization: &token # Prometheus 2.42 does not apply this default to discovery requests.
      type: Bearer
      credentials_file: /run/secrets/metrics_token
    http_sd_configs:
      - url: http://skein-manager:9323/skein/metrics/targets
        authorization: *token
    relabel_configs:
      - source_labels: [__meta_skein_node_role]
        target_label: node_role
      # Scrape nodes on metered links less often. The rules and the dashboard need two samples in five minutes.
      - source_labels: [__meta_skein_node_metered]
        regex: 'true'
        target_label: __scrape_interval__
        replacement: 2m
