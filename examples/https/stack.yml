# Two apps on ports 80 and 443 behind Traefik, which routes requests by host name. Deploy this file together with
# secrets.yml or acme.yml, which say where the certificates come from. See docs/guides/https.md.
version: '3.8'

services:
  proxy:
    image: traefik:v3.7
    # Traefik is configured through variables, so that the other files can add to its configuration.
    environment:
      TRAEFIK_GLOBAL_CHECKNEWVERSION: 'false'
      TRAEFIK_ENTRYPOINTS_HTTP_ADDRESS: ':80'
      TRAEFIK_ENTRYPOINTS_HTTP_HTTP_REDIRECTIONS_ENTRYPOINT_TO: https
      TRAEFIK_ENTRYPOINTS_HTTPS_ADDRESS: ':443'
      TRAEFIK_ENTRYPOINTS_HTTPS_ASDEFAULT: 'true'
      TRAEFIK_ENTRYPOINTS_HTTPS_HTTP_TLS: 'true'
      TRAEFIK_PROVIDERS_SWARM_EXPOSEDBYDEFAULT: 'false'
      TRAEFIK_PROVIDERS_SWARM_NETWORK: proxy
      TRAEFIK_PROVIDERS_SWARM_REFRESHSECONDS: '5'
    ports: ['80:80', '443:443']
    networks: [proxy]
    # Traefik reads the services' labels through the API, which lists services only on managers.
    volumes: ['/var/run/docker.sock:/var/run/docker.sock']
    deploy:
      placement:
        constraints: [node.role == manager]

  blog:
    image: hello:1
    hostname: blog
    x-skein-templates: true
    environment:
      NODE: '{{.Node.Hostname}}'
    networks: [proxy]
    deploy:
      replicas: 2
      labels:
        traefik.enable: 'true'
        traefik.http.routers.blog.rule: Host(`blog.${DOMAIN:-example.com}`)
        traefik.http.services.blog.loadbalancer.server.port: '80'
        # Send requests to the service's virtual IP, which stops using a replica before the replica is stopped.
        traefik.swarm.lbswarm: 'true'

  shop:
    image: hello:1
    hostname: shop
    x-skein-templates: true
    environment:
      NODE: '{{.Node.Hostname}}'
    networks: [proxy]
    deploy:
      replicas: 2
      labels:
        traefik.enable: 'true'
        traefik.http.routers.shop.rule: Host(`shop.${DOMAIN:-example.com}`)
        traefik.http.services.shop.loadbalancer.server.port: '80'
        traefik.swarm.lbswarm: 'true'

networks:
  # The fixed name lets services in other stacks join this network.
  proxy:
    name: proxy
