# rsyslog records each message with its sender's address.
services:
  syslog:
    image: debian:local
    command: rsyslogd -n
    restart: on-failure
    ports: ['514:514/udp']
    configs:
      - source: rules
        target: /etc/rsyslog.conf
    volumes: ['logs:/logs']
    logging:
      driver: json-file
      options: { max-size: 1m }
  viewer:
    image: hello:1
    init: true
    command: httpd -f -h /logs
    volumes_from: ['syslog:ro']
    ports: ['8514:80']
configs:
  rules:
    content: |
      global(net.enableDNS="off")
      module(load="imudp")
      input(type="imudp" port="514")
      template(name="line" type="string" string="%fromhost-ip%%msg%\n")
      action(type="omfile" file="/logs/index.html" template="line")
volumes:
  logs:
