# PostgreSQL, Redis and a Java application behind nginx. Build the images with ../debian-images, then run:
#   skein deploy --file examples/shop/stack.yml shop
# Services with volumes start on a manager. To choose the node, set DATA_NODE='node.hostname == node1'.
# The label skein.volumes=pin then keeps each of them on the node that has its volume.
version: '3.8'

services:
  db:
    image: postgres:debian
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ['db:/var/lib/postgresql/data']
    networks: [data]
    stop_grace_period: 30s
    deploy: &stateful
      labels:
        skein.volumes: pin
      placement:
        constraints: ['${DATA_NODE:-node.role == manager}']
      restart_policy:
        delay: 1s

  cache:
    image: redis:debian
    command: [/etc/redis/shop.conf]
    read_only: true
    configs:
      - source: redis
        target: /etc/redis/shop.conf
    volumes: ['cache:/data']
    networks: [data]
    deploy: *stateful

  notes:
    image: java:debian
    volumes: ['notes:/notes']
    networks: [data]
    deploy:
      <<: *stateful
      resources:
        limits:
          memory: 256M

  web:
    image: nginx:debian
    depends_on: [notes]
    configs:
      - source: nginx
        target: /etc/nginx/nginx.conf
    networks: [data]
    ports: ['${PORT:-8080}:80']
    deploy:
      replicas: 3
      update_config:
        monitor: 1s

networks:
  data:

volumes:
  db:
  cache:
  notes:

secrets:
  db_password:
    file: ./db-password.txt

configs:
  redis:
    file: ./redis.conf
  nginx:
    file: ./nginx.conf
    template_driver: golang
