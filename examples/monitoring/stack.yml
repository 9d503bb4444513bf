# Prometheus and Grafana for the swarm that they run on. See docs/guides/monitoring.md.
version: '3.8'

services:
  # Prometheus has no login, so its port is not published.
  prometheus:
    image: prom/prometheus:v3.5.0
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.size=1GB
    # Prometheus scrapes all nodes through the manager that it runs on, whichever that is.
    extra_hosts: ['skein-manager:host-gateway']
    configs:
      - { source: prometheus, target: /etc/prometheus/prometheus.yml }
      - { source: alerts, target: /etc/prometheus/alerts.yml }
    secrets: [metrics_token]
    volumes: ['prometheus:/prometheus']
    deploy:
      placement:
        constraints: [node.role == manager]

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana_password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/skein.json
    ports: ['3000:3000']
    configs:
      - { source: datasources, target: /etc/grafana/provisioning/datasources/skein.yml }
      - { source: dashboards, target: /etc/grafana/provisioning/dashboards/skein.yml }
      - { source: dashboard, target: /etc/grafana/dashboards/skein.json }
    secrets: [grafana_password]
    volumes: ['grafana:/var/lib/grafana']

configs:
  prometheus: { file: prometheus.yml }
  alerts: { file: alerts.yml }
  datasources: { file: grafana-datasources.yml }
  dashboards: { file: grafana-dashboards.yml }
  dashboard: { file: dashboard.json }

secrets:
  metrics_token: { external: true }
  grafana_password: { external: true }

volumes:
  prometheus:
  grafana:
