# dnsmasq with a block list.
services:
  dns:
    container_name: dns-filter
    image: debian:local
    command: dnsmasq --keep-in-foreground
    hostname: filter
    domainname: home.arpa
    ports:
      - '53:53/tcp'
      - '53:53/udp'
    dns: [127.0.0.1]
    volumes:
      - './dnsmasq.conf:/etc/dnsmasq.conf'
      - './lists:/etc/lists:ro'
      - './log:/var/log/dns'
    cap_add: [NET_ADMIN]
    restart: unless-stopped
