apiVersion: 1
providers:
  - name: Skein
    type: file
    options: { path: /etc/grafana/dashboards }
