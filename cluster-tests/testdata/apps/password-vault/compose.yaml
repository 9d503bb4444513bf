# A hardened application on an internal network, behind nginx.
services:
  vault:
    image: hello:1
    restart: unless-stopped
    init: true
    read_only: true
    user: '65534'
    cap_drop: [ALL]
    security_opt: ['no-new-privileges:true']
    tmpfs: ['/tmp:size=8m,mode=1777']
    mem_limit: 64m
    cpus: 0.5
    pids_limit: 50
    secrets: [token]
    command: sh -c 'grep -h -e NoNewPrivs -e token /proc/self/status /run/secrets/token > /tmp/index.html; exec httpd -f -p 8000 -h /tmp'
    networks: [back]
  proxy:
    image: nginx:debian
    restart: unless-stopped
    depends_on: [vault]
    ports: ['8443:8443']
    volumes: ['./vault.conf:/etc/nginx/conf.d/vault.conf:ro']
    networks: [default, back]
networks:
  back:
    driver: bridge
    internal: true
secrets:
  token:
    file: ./token.txt
