# A template for many sites. See docs/guides/deliver-a-bundle.md.
name: shop

services:
  web:
    image: greeter:${VERSION}
    environment:
      SITE: ${SITE:?the name of this site}
    ports:
      - '${PORT:-8000}:8000'
    configs:
      - source: hours
        target: /app/www/hours.txt
    secrets: [api_token]
    deploy:
      update_config:
        order: start-first
        monitor: 1s

configs:
  hours:
    file: ./hours.txt

secrets:
  api_token:
    environment: API_TOKEN
