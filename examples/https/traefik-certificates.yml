# Tells Traefik where secrets.yml mounts the certificate. This is a Traefik file, not a stack file.
tls:
  certificates:
    - certFile: /run/secrets/certificate
      keyFile: /run/secrets/key
