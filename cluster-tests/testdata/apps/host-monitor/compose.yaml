# Prometheus's node exporter, and a tool that only runs on request.
services:
  exporter:
    image: debian:local
    container_name: node_exporter
    command:
      - prometheus-node-exporter
      - --path.procfs=/host/proc
      - --collector.disable-defaults
      - --collector.loadavg
    pid: host
    restart: unless-stopped
    mem_reservation: 16m
    cpu_shares: 256
    volumes: ['/proc:/host/proc:ro']
    ports: ['9100:9100']
  debug:
    image: debug-tools:1
    profiles: [debug]
    network_mode: service:exporter
