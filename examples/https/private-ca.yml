# Use this after acme.yml if the ACME server's own HTTPS certificate comes from a private certificate authority.
version: '3.8'

services:
  proxy:
    environment:
      TRAEFIK_CERTIFICATESRESOLVERS_ACME_ACME_CACERTIFICATES: /etc/traefik/acme-ca.pem
    configs:
      - source: acme_ca
        target: /etc/traefik/acme-ca.pem

configs:
  acme_ca:
    file: ./acme-ca.pem
