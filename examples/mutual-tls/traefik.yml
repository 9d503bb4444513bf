# Traefik forwards every request to the API, and presents its own SPIFFE identity there.
http:
  routers:
    api:
      rule: PathPrefix(`/`)
      service: api
  services:
    api:
      loadBalancer:
        serversTransport: spiffe
        servers:
          - url: https://api:8443
  serversTransports:
    spiffe:
      spiffe:
        # Traefik refuses a server with any other identity.
        ids: ['{{ env "SERVER_ID" }}']
