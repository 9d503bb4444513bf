services:
  idle:
    image: hello:1
    command: sh -c "echo 'a b'"
    environment: { A: b }
    ulimits: { nofile: 512 }
    deploy:
      replicas: 0
      resources: { reservations: { cpus: '0.5', memory: 64M } }
      update_config: { order: start-first, delay: 3s }
