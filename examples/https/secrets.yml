# Adds a certificate that you supply, as certificate.pem and key.pem in this folder.
version: '3.8'

services:
  proxy:
    environment:
      TRAEFIK_PROVIDERS_FILE_FILENAME: /etc/traefik/certificates.yml
    configs:
      - source: certificates
        target: /etc/traefik/certificates.yml
    secrets: [certificate, key]
    deploy:
      replicas: 2
      update_config:
        order: start-first

configs:
  certificates:
    file: ./traefik-certificates.yml

secrets:
  certificate:
    file: ./certificate.pem
  key:
    file: ./key.pem
