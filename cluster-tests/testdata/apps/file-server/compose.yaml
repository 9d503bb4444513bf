# nginx serves a folder in which cron keeps a list of checksums.
services:
  web:
    image: nginx:debian
    restart: always
    ports: ['8080:80']
    volumes:
      - ./files:/var/www/html:ro
  cron:
    image: debian:local
    restart: always
    init: true
    command: cron -f
    network_mode: none
    volumes:
      - ./files:/files
      - ./crontab:/etc/cron.d/checksums:ro
