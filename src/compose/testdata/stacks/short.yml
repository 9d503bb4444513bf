version: "3.8"
services:
  web:
    image: shop/web:${TAG}
    command: sh -c 'echo "$$HOME" a\ b' "" x#y "two words" three\ words
    entrypoint: /bin/entry --flag="a b"
    ports:
      - 8080:80
      - 90
      - "3000-3002:4000-4002/udp"
      - "9000-9002:9000"
      - "53:53/udp"
      - "53:53/tcp"
    environment:
      - MODE=fast
      - FROM_SHELL
      - UNKNOWN
      - EMPTY
      - EQUALS=a=b
    volumes:
      - data:/data
      - ./conf:/etc/conf:ro
      - ~/cache:/cache:rw,rslave
      - /anonymous
      - logs:/logs:nocopy
      - /var/run/docker.sock:/var/run/docker.sock
    networks: [front, back]
    extra_hosts:
      - "db.example:10.0.0.9"
      - "six.example:fd00::9"
    dns: 10.0.0.53
    dns_search: example.org
    labels: [a=b, c]
    depends_on: [db]
    secrets: [key]
    configs: [settings]
    stop_grace_period: 1m30s
    stop_signal: SIGINT
    tmpfs: /run
    healthcheck:
      test: curl -f http://localhost
  db:
    image: shop/db
    command: ["serve", "--all"]
    healthcheck:
      disable: true
networks:
  front:
  back:
    driver_opts:
      com.docker.network.driver.mtu: 1400
volumes:
  data:
  logs: {}
secrets:
  key:
    file: ./key.txt
configs:
  settings:
    file: ./settings.ini
