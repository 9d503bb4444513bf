# PostgreSQL, Redis, a Java program and nginx in front of them, from the images of ../debian-images:
#   skein stack deploy --compose-file examples/shop/stack.yml shop
# Services with data first start on a manager, or on the node that you name: DATA_NODE='node.hostname == box1'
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
    deploy: &keeper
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
    deploy: *keeper

  notes:
    image: java:debian
    volumes: ['notes:/notes']
    networks: [data]
    deploy:
      <<: *keeper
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
