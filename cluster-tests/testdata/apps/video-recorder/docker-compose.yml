# A recorder with a GPU, a USB accelerator, and its recordings on a disk of the node.
version: '3.9'
services:
  recorder:
    container_name: recorder
    image: hello:1
    restart: unless-stopped
    stop_grace_period: 1s
    shm_size: 128mb
    entrypoint: /start.sh
    devices:
      - ${USB_BUS:-/dev/bus/usb}:/dev/bus/usb
    volumes:
      - ./start.sh:/start.sh
      - /srv/recordings:/media
      - type: tmpfs
        target: /tmp/cache
        tmpfs:
          size: 100000000
    ports:
      - '8971:8971'
      - '8555:8555/tcp'
      - '8555:8555/udp'
    deploy:
      resources:
        reservations:
          devices:
            - driver: nvidia
              count: 1
              capabilities: [gpu]
