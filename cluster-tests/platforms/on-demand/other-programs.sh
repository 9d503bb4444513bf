# Functions for other-programs.test.ts. The namespace `visitor` is another machine on the guest's LAN.

add_visitor() {
  ip netns add visitor
  ip link add lan9 up type veth peer name eth0 netns visitor
  ip address add 192.168.73.1/24 dev lan9
  ip -n visitor address add 192.168.73.2/24 dev eth0
  ip -n visitor link set eth0 up
  mkdir -p /srv/www && echo outside >/srv/www/index.html
  systemd-run --quiet --property NetworkNamespacePath=/run/netns/visitor busybox httpd -f -p 80 -h /srv/www
}

# visit PORT
visit() { nsenter --net=/run/netns/visitor curl -fsS -m 3 "http://192.168.73.1:$1/"; }

# from_task URL: uses the network and the resolver of a task of `web`.
from_task() {
  local pid
  pid=$(api /tasks | jq -e 'map(select(.Status.State == "running"))[0].Status.ContainerStatus.PID') &&
    timeout 5 nsenter --net --mount --target "$pid" /bin/busybox wget -qO- "$1"
}

warnings() { api /info | jq -r '.Warnings // [] | .[]'; }
warns_of() { [[ $(warnings) == *$1* ]]; }
is_unblocked() { ! warnings | grep -E 'blocks|keeps changing'; }

# Runs the commands that the warnings recommend.
follow_advice() { warnings | sed -n 's/.*; run: //p' | bash -e; }

# Checks the published port, DNS with the virtual IP, and outbound traffic, which needs NAT.
skein_works() {
  eventually visit 8080
  eventually from_task http://web/
  eventually from_task http://192.168.73.2/
  eventually is_unblocked
  eventually is_settled
  is "$(journalctl -b -u skein | grep -c 'keeps undoing')" 0
}

# Whether no program changes the rules or devices for longer than the daemon waits between repairs.
is_settled() {
  [ -z "$(timeout 3 stdbuf -oL nft monitor & timeout 3 ip monitor link address route rule; wait)" ]
}

docker_works() {
  eventually visit 9090
  eventually timeout 10 docker exec box wget -qO- http://192.168.73.2/
}
