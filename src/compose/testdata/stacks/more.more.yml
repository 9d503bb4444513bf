version: "3.8"
services:
  web:
    image: web:2
    command: [c]
    environment: {B: "3", C: "4"}
    ports: ["8443:443", "80:81"]
    volumes: ["other:/data", "./b:/b"]
    networks:
      front:
        aliases: [y]
      back:
    labels: {b: "3"}
    dns: [10.0.0.2]
    secrets: [{source: key, target: key, uid: "7"}]
    cap_add: [B]
    extra_hosts: ["b:10.0.0.2"]
    logging:
      options: {max-file: 2}
    healthcheck:
      interval: 6s
    deploy:
      replicas: 0
      labels: {y: "1"}
      placement:
        constraints: [node.labels.a==b]
      resources:
        limits: {memory: 20M}
  extra:
    image: extra:1
networks:
  front:
    labels: {a: b}
  back: {}
volumes:
  other: {}
  data:
    driver: local
