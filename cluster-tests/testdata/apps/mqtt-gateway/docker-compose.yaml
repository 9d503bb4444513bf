# Mosquitto, a sensor that publishes to it, and a page with the last reading.
x-client: &client
  image: debian:local
  restart: always
  init: true
  networks: [iot]
  depends_on:
    mosquitto:
      condition: service_healthy

services:
  mosquitto:
    image: debian:local
    container_name: broker
    user: mosquitto
    command: mosquitto -c /mosquitto/config/mosquitto.conf
    restart: always
    ports: ['1883:1883']
    volumes:
      - ./mosquitto/config:/mosquitto/config
      - ./mosquitto/data:/mosquitto/data
      - ./mosquitto/log:/mosquitto/log
    healthcheck:
      test: mosquitto_pub -t health -n && test -s /mosquitto/log/mosquitto.log
      interval: 3s
    networks: [iot]
  sensor:
    <<: *client
    command: sh -c 'while mosquitto_pub -h broker -r -t cellar -m 11.5; do sleep 10; done'
  display:
    <<: *client
    links: ['mosquitto:mqtt']
    tmpfs: /www
    command: sh -c 'busybox httpd -h /www; exec mosquitto_sub -h mqtt -v -t cellar > /www/index.html'
    ports: ['1880:80']

networks:
  iot:
    driver: bridge
