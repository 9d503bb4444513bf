services:
  page:
    ports: ['8090:8000']
    environment:
      SITE: ${COMPOSE_PROJECT_NAME} in the lobby
