services:
  runs:
    image: runs:1
    build:
      context: .
      platforms: [wasi/wasm]
    environment:
      NODE: '{{.Node.Hostname}}'
    volumes:
      - data:/data
    deploy:
      mode: global-job
      labels:
        skein.runtime: wasm

volumes:
  data:
