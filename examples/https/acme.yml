# Gets and renews certificates from Let's Encrypt, or from the ACME server in ACME_SERVER.
version: '3.8'

services:
  proxy:
    environment:
      TRAEFIK_ENTRYPOINTS_HTTPS_HTTP_TLS_CERTRESOLVER: acme
      TRAEFIK_CERTIFICATESRESOLVERS_ACME_ACME_CASERVER: ${ACME_SERVER:-https://acme-v02.api.letsencrypt.org/directory}
      TRAEFIK_CERTIFICATESRESOLVERS_ACME_ACME_EMAIL: ${ACME_EMAIL:?set it to your email address}
      TRAEFIK_CERTIFICATESRESOLVERS_ACME_ACME_HTTPCHALLENGE_ENTRYPOINT: http
      TRAEFIK_CERTIFICATESRESOLVERS_ACME_ACME_STORAGE: /data/acme.json
    volumes: ['acme:/data']
    deploy:
      # Traefik instances do not share challenges or certificates, so there must be only one.
      replicas: 1

volumes:
  acme:
