# An application that is built from source, with the site's settings in the override file.
services:
  page:
    build:
      context: .
      args:
        VERSION: v3
    restart: always
    init: true
