# PostgreSQL, Redis, a migration and an application that waits for all three.
name: photos
services:
  database:
    container_name: photos_postgres
    image: postgres:debian
    environment:
      POSTGRES_PASSWORD: ${PGPASSWORD:?}
    volumes:
      - ${DATABASE_LOCATION}:/var/lib/postgresql/data
    shm_size: 128mb
    healthcheck:
      test: pg_isready -h 127.0.0.1
      interval: 3s
      start_period: 2m
    restart: always
  redis:
    image: redis:debian
    command: redis-server --protected-mode no
    expose: ['6379']
    restart: always
  migrate:
    image: debian:local
    env_file: .env
    command: psql -v ON_ERROR_STOP=1 -f /migrations/1.sql
    volumes: ['./migrations:/migrations:ro']
    depends_on:
      database:
        condition: service_healthy
  server:
    image: debian:local
    env_file: .env
    init: true
    command: busybox httpd -f -h /app
    volumes: ['./app:/app:ro']
    ports: ['2283:80']
    depends_on:
      redis:
        condition: service_started
      migrate:
        condition: service_completed_successfully
    restart: always
