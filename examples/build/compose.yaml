services:
  web:
    image: greeter:${VERSION:-1}
    build:
      context: .
      args:
        VERSION: ${VERSION:-1}
    ports:
      - '8000:8000'
    deploy:
      replicas: 2
      update_config:
        order: start-first
        monitor: 1s
