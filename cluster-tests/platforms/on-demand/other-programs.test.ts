/** Runs Skein with IPVS alongside Debian 13's Docker, ufw, firewalld and NetworkManager. */
import test from 'ava'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'
import { BUILD_FOLDER } from '../debian/skein-package.ts'

const PACKAGES = ['docker-cli', 'docker.io', 'firewalld', 'network-manager', 'ufw']

const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())

/** Boots the guest that all tests share. Of the other programs, only Docker is left running. */
async function boot(): Promise<DebianGuest> {
  const network = cleanup.use(await GuestNetwork.create())
  const guest = await DebianGuest.start(network, { kernel: 'built-uml', packages: PACKAGES })
  cleanup.use(guest)
  await guest.run(`systemctl disable --now firewalld NetworkManager
    systemctl restart docker
    docker load --input '/mnt/host${BUILD_FOLDER}/hello.tar'
    docker run --detach --name box --restart always --publish 9090:80 hello:1`)
  await guest.installSkein()
  await guest.run(`api /swarm/init -d '{"AdvertiseAddr": "${guest.address}"}'
    api /networks/create -d '{"Name": "front", "Driver": "overlay"}'
    skein service create --detach --name web --network front -p 8080:80 hello:1`)
  return guest
}

let booted: Promise<DebianGuest> | undefined

/** Each test continues from the state that the previous one left. */
function scriptTest(title: string, ...steps: readonly string[]): void {
  debianTest(title, async (t) => {
    const guest = await (booted ??= boot())
    const functions = `. '/mnt/host${import.meta.dirname}/other-programs.sh'`
    for (const step of steps) {
      if (step === 'reboot') await guest.reboot()
      else await t.notThrowsAsync(guest.run(`${functions}\n${step}`))
    }
  })
}

scriptTest(
  'Skein works alongside a Docker that started first, whose unpublished ports stay closed',
  `add_visitor
  is "$(api /info | jq -c .DriverStatus)" '*"Balancer","ipvs"*'
  is "$(iptables -S FORWARD)" '-P FORWARD DROP*'
  skein_works; docker_works
  docker run --detach --name private hello:1
  url=http://$(docker inspect --format '{{.NetworkSettings.IPAddress}}' private)/
  eventually curl -fsS -m 3 "$url"
  is "$(from_task "$url" || echo closed)" closed
  docker rm --force private`,
)

scriptTest(
  'both keep working when either one restarts',
  'systemctl restart docker; skein_works; docker_works',
  'systemctl restart skein; skein_works; docker_works',
)

scriptTest(
  'both work when Docker starts after Skein',
  'systemctl disable docker.socket docker containerd',
  'reboot',
  'add_visitor; skein_works; systemctl start docker; skein_works; docker_works',
)

scriptTest(
  'the advice for ufw opens the containers and the published port',
  `ufw --force enable
  eventually warns_of 'ufw route allow'
  eventually warns_of 'ufw allow 8080/tcp'
  is "$(visit 8080 || echo closed)" '*closed'
  follow_advice; skein_works
  ufw reload; skein_works; docker_works`,
  'ufw disable',
  'reboot',
)

scriptTest(
  'the advice for firewalld opens the containers and the published port',
  `add_visitor; systemctl start firewalld
  eventually warns_of --add-interface=sk+
  eventually warns_of --add-port=8080/tcp
  is "$(visit 8080 || echo closed)" '*closed'
  follow_advice; skein_works
  systemctl restart firewalld; skein_works`,
  'systemctl stop firewalld',
)

scriptTest(
  "NetworkManager leaves Skein's devices alone, even with a profile for every device",
  `printf '[keyfile]\\nunmanaged-devices=interface-name:vec0;interface-name:lan9\\n' \\
    >/etc/NetworkManager/conf.d/uplinks.conf
  systemctl start NetworkManager
  nmcli connection add type ethernet con-name all ifname '*' connection.multi-connect multiple
  skein service update --force web
  skein_works
  systemctl restart NetworkManager; skein_works
  is "$(nmcli -t -f DEVICE,STATE device | sed -n 's/^s[kv][^:]*://p' | sort -u)" unmanaged`,
)
