# A gateway that reaches an API over mutual TLS, and a third service that the API refuses. Deploy it
# as the stack "shop". See docs/guides/mutual-tls.md.
version: '3.8'

x-traefik: &traefik
  image: traefik:v3.7
  environment:
    TRAEFIK_GLOBAL_CHECKNEWVERSION: 'false'
    TRAEFIK_ENTRYPOINTS_HTTP_ADDRESS: ':80'
    TRAEFIK_PROVIDERS_FILE_FILENAME: /routes.yml
    TRAEFIK_SPIFFE_WORKLOADAPIADDR: unix:///run/spiffe/workload.sock
    SERVER_ID: spiffe://example.org/shop/${SERVER:-api}
  configs:
    - { source: routes, target: /routes.yml }
  deploy:
    labels:
      skein.identity: 'on'
    placement:
      constraints: [node.hostname == node1]

services:
  gateway:
    <<: *traefik
    ports: ['8080:80']

  reports:
    <<: *traefik
    ports: ['8081:80']

  api:
    image: node:24-slim
    entrypoint: [node, /api.mjs]
    user: '1000'
    read_only: true
    environment:
      CLIENT_ID: spiffe://example.org/shop/gateway
    configs:
      - { source: api, target: /api.mjs }
    deploy:
      labels:
        skein.identity: 'on'
      placement:
        constraints: [node.hostname == node2]

configs:
  api:
    file: ./api.mjs
  routes:
    file: ./traefik.yml
