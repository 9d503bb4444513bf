# A hub on the host's network, and a bridge to a radio on a serial port.
services:
  hub:
    container_name: hub
    image: hello:1
    command: sh -c 'date >> /config/hub.log; exec httpd -f -p 8123 -h /config'
    volumes:
      - ./config:/config
      - /etc/localtime:/etc/localtime:ro
    restart: unless-stopped
    privileged: true
    network_mode: host
    init: true
  radio:
    image: hello:1
    restart: always
    user: 1000:1000
    group_add: ['20']
    devices:
      - ${RADIO_DEVICE:-/dev/ttyUSB0}:/dev/ttyACM0
    environment:
      VALUE_TEMPLATE: '{{ value_json.temperature }}'
    volumes:
      - ./radio-data:/app/data
    command:
      - sh
      - -ec
      - |
        echo reset > /dev/ttyACM0
        echo "$$VALUE_TEMPLATE" > /app/data/index.html
        exec httpd -f -p 8080 -h /app/data
    ports: ['8124:8080']
    init: true
