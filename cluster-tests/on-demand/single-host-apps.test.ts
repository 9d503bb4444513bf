/**
 * Runs projects that were written for one machine on two nodes, with the real programs: OpenVPN
 * with a client inside it, dnsmasq at fixed addresses, and Traefik on the Docker socket.
 */
import { spawn } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { toolsImage, traefikImage } from '../harness/program-images.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE } from '../harness/swarm.ts'
import { processesIn, signalAll } from '../harness/processes.ts'

const SUBNET = '198.51.100'
const KERNEL = ['root', 'namespaces', 'nftables', 'overlays', 'busybox'] as const
const appTest = testUnless(firstMissing(...KERNEL, 'traefik', 'openvpn', 'dnsmasq')).serial

const COMMON = `x-common: &common
  restart: unless-stopped
  stop_grace_period: 1s
  deploy: {update_config: {monitor: 1s}}`

const serve = (command: string) => `[nc, -ll, -p, "80", -e, sh, -c, '${command}']`

const vpn = (version: number) => `${COMMON}
services:
  tunnel:
    <<: *common
    image: tools:1
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    command: openvpn --remote ${SUBNET}.3 --nobind --dev tun --ifconfig 10.200.0.2 10.200.0.1 --ping 1
      --secret /vpn.key --cipher AES-256-CBC --setenv VERSION ${version}
    volumes: [../vpn.key:/vpn.key:ro]
    ports: ["8081:80"]
  downloader:
    <<: *common
    image: tools:1
    network_mode: service:tunnel
    depends_on: [tunnel]
    command: ${serve('nc -w 2 10.200.0.1 7000 </dev/null')}
`

const dns = (version: number) => `${COMMON}
services:
  upstream:
    <<: *common
    image: tools:1
    command: dnsmasq -k -u root -R -z -a 172.29.5.200 --address=/shop.example/192.0.2.${version}
    networks: {dns: {ipv4_address: 172.29.5.200, ipv6_address: "fd29:5::200"}}
  filter:
    <<: *common
    image: tools:1
    command: dnsmasq -k -u root -R -c 0 -S 172.29.5.200 --address=/ads.example/0.0.0.0
    environment: {VERSION: "${version}"}
    networks: {dns: {ipv4_address: 172.29.5.2}}
    ports: ["53:53/udp"]
    volumes: [lists:/lists]
  app:
    <<: *common
    image: tools:1
    command: ${serve('ping -c1 fd29:5::200 >/dev/null && nslookup -type=a shop.example')}
    dns: [172.29.5.2]
    networks: [dns]
    ports: ["8082:80"]
volumes: {lists: {}}
networks:
  dns:
    enable_ipv6: true
    ipam: {config: [{subnet: 172.29.5.0/24}, {subnet: "fd29:5::/64"}]}
`

const proxy = (version: number) => `${COMMON}
services:
  traefik:
    <<: *common
    image: traefik:3
    command: [--providers.docker, --providers.docker.exposedByDefault=false, --entrypoints.web.address=:80,
      --global.checkNewVersion=false, --global.sendAnonymousUsage=false]
    environment: {VERSION: "${version}"}
    volumes: [/var/run/docker.sock:/var/run/docker.sock:ro]
    networks: [front]
    ports: ["8083:80"]
networks: {front: {external: true}}
`

const site = (name: string, version: number) => `
  ${name}:
    <<: *common
    image: ${IMAGE}
    environment: {NODE: ${name}${version}}
    networks: [front, default]
    labels:
      traefik.enable: "true"
      traefik.docker.network: front
      traefik.http.routers.${name}.rule: Host(\`${name}\`)
      traefik.http.services.${name}.loadbalancer.server.port: "80"`

const SITES = ['blog', 'wiki', 'shop']
const sites = (version: number) => `${COMMON}
services:${SITES.map((name) => site(name, version)).join('')}
networks: {front: {external: true}}
`

function deployer(swarm: HostSwarm, log: (text: string) => void, program?: readonly string[]) {
  return async (name: string, text: string): Promise<string> => {
    const directory = join(swarm.directory, name)
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'compose.yaml'), text)
    const [command = SKEIN, ...first] = program ?? []
    const args = [
      ...first,
      '-H',
      `unix://${swarm.node(0).socket}`,
      'deploy',
      '-c',
      join(directory, 'compose.yaml'),
    ]
    const { code, stdout, stderr } = await run(command, args, { timeoutMs: 180_000 })
    log(stderr)
    if (code !== 0) throw new Error(`${name}: exit ${code}\n${stdout}${stderr}`)
    return stderr + stdout
  }
}

appTest('a VPN, a DNS filter and Traefik answer after reboots and an update', async (t) => {
  using hosts = new TestHosts('solo', SUBNET, 3)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  await swarm.tolerateSlowStarts()
  const [manager, worker, key] = [swarm.node(0), swarm.node(1), join(swarm.directory, 'vpn.key')]
  const images = { 'tools:1': toolsImage('openvpn', 'dnsmasq'), 'traefik:3': traefikImage() }
  for (const [tag, { tar, config }] of Object.entries(images)) {
    const archive = join(swarm.directory, 'image.tar')
    writeFileSync(archive, dockerArchive([tag], [tar], { config }))
    await skeinOk(manager, 'image', 'load', '--input', archive)
  }

  // The third host is the VPN's provider, with a server that is reachable only through the tunnel.
  using provider = new DisposableStack()
  hosts.run(2, 'openvpn', '--genkey', 'secret', key)
  for (const command of [
    `openvpn --dev tun --ifconfig 10.200.0.1 10.200.0.2 --secret ${key} --cipher AES-256-CBC --float`,
    'busybox nc -ll -p 7000 -e echo tunnelled',
  ]) {
    const [file = '', ...args] = [...TestHosts.inside(hosts.names[2] ?? ''), ...command.split(' ')]
    provider.adopt(spawn(file, args, { stdio: 'ignore' }), (child) => child.kill('SIGKILL'))
  }

  const untilAnswering = async (version: number): Promise<void> => {
    const probes: [string, string][] = [
      ['busybox nc -w 5 $0 8081', 'tunnelled'],
      ['busybox nslookup -type=a ads.example $0', 'Address: 0.0.0.0'],
      ['busybox nc -w 5 $0 8082', `Address: 192.0.2.${version}`],
      ...SITES.map((name): [string, string] => [
        `curl -sm5 --noproxy '*' -H Host:${name} $0:8083`,
        `on ${name}${version}`,
      ]),
    ]
    for (const address of hosts.addresses.slice(0, 2)) {
      for (const [command, answer] of probes) {
        const probe = async () => {
          const text = hosts.run(2, 'sh', '-c', command, address)
          if (!text.includes(answer)) throw new Error(`the answer is: ${text}`)
          return true
        }
        const describe = async (error: unknown) => {
          for (const name of ['vpn', 'dns', 'proxy', 'sites'])
            t.log(await skeinOk(manager, 'stack', 'ps', '--no-trunc', name))
          t.log(await skeinOk(manager, 'service', 'logs', '--tail', '20', 'proxy_traefik'))
          throw error
        }
        t.true(await until(`"${answer}" from ${address}`, probe).catch(describe))
      }
    }
  }
  const deploy = deployer(swarm, t.log)
  const deployAll = async (version: number): Promise<string[]> => {
    const outputs = []
    for (const [name, project] of Object.entries({ vpn, dns, proxy, sites }))
      outputs.push(await deploy(name, project(version)))
    return outputs
  }

  await skeinOk(manager, 'network', 'create', '-d', 'bridge', 'front')
  await deployAll(1)
  await untilAnswering(1)
  for (const output of await deployAll(1)) t.regex(output, /^No changes\.$/m)

  for (let boots = 0; boots < 3; boots += 1) {
    for (const [index, daemon] of swarm.daemons.entries()) {
      await swarm.cutPower(daemon)
      // The keeper would otherwise survive, with its sockets in the old network stack.
      signalAll(processesIn(hosts.names[index] ?? ''), 'SIGKILL')
      hosts.reset(index)
    }
    await Promise.all([manager.start(), worker.start()])
    await untilAnswering(1)
  }

  // Traefik has to follow the sites through a socket whose daemon has restarted.
  await worker.restart()
  await manager.restart()
  for (const [name, project] of Object.entries({ vpn, dns, sites })) await deploy(name, project(2))
  await untilAnswering(2)
  await deploy('proxy', proxy(2))
  await untilAnswering(2)
  t.notRegex((await skein(manager, 'status')).stdout, /volume/)
})

const oldRelease = earlierRelease('0.4.0')
const upgradeTest = testUnless('need' in oldRelease ? oldRelease : firstMissing(...KERNEL)).serial

const legacy = (head = '') => `${head}${COMMON}
services:
  gate:
    <<: *common
    image: ${IMAGE}
    container_name: front-gate
    volumes: [/var/run/docker.sock:/var/run/docker.sock:ro, ./conf:/conf:ro, ./state:/state]
    networks: [front, default]
    healthcheck: {test: "true", interval: 1s}
  app: {<<: *common, image: "${IMAGE}", networks: [front], command: sleep 999, environment: [A=b]}
  worker: {<<: *common, image: "${IMAGE}", volumes: [./conf/app.ini:/app.ini]}
  cache: {<<: *common, image: "${IMAGE}"}
networks:
  front: {external: true}
  default: {ipam: {config: [{subnet: 172.29.6.0/24}]}}
`

upgradeTest('a project that 0.4.0 deployed is restarted and moved only on request', async (t) => {
  if ('need' in oldRelease) return
  using hosts = new TestHosts('solo', SUBNET, 2)
  await using swarm = new HostSwarm(hosts, 2, [{ program: oldRelease }, { program: oldRelease }])
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  for (const folder of ['conf', 'state']) {
    mkdirSync(join(swarm.directory, 'old', folder), { recursive: true })
    writeFileSync(join(swarm.directory, 'old', folder, 'app.ini'), 'a = 1\n')
  }
  const manager = swarm.node(0)
  const placement = async () =>
    new Map((await swarm.untilRunning(manager, 4)).map(({ ID, NodeID }) => [ID, NodeID]))
  await skeinOk(manager, 'network', 'create', '-d', 'bridge', 'front')
  await deployer(swarm, t.log, oldRelease.command)('old', legacy())
  const before = await placement()
  t.is(new Set(before.values()).size, 2)

  for (const daemon of swarm.daemons) await daemon.upgrade()
  await until('the new format', async () => {
    const { stdout, stderr } = await skein(manager, 'stack', 'history', 'old')
    return (stdout + stderr).includes('is on record')
  })
  const deploy = deployer(swarm, t.log)
  t.regex(await deploy('old', legacy()), /run on n1 and n2, but the Docker socket/)
  t.deepEqual(await placement(), before)

  await deploy('old', legacy('x-skein-single-node: true\n'))
  t.is(new Set((await placement()).values()).size, 1)
  t.is(await skeinOk(manager, 'exec', 'old_gate.1', 'cat', '/state/app.ini'), 'a = 1')
})

upgradeTest('a 0.4.0 manager gets nothing of a project with a shared stack', async (t) => {
  if ('need' in oldRelease) return
  using hosts = new TestHosts('solo', SUBNET, 1)
  await using swarm = new HostSwarm(hosts, 1, [{ program: oldRelease }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const services = { vpn: { image: IMAGE }, app: { image: IMAGE, network_mode: 'service:vpn' } }
  const deployment = deployer(swarm, t.log)('new', JSON.stringify({ services }))
  await t.throwsAsync(deployment, { message: /skein\.network-of.*0\.5\.0/ })
  t.is(await skeinOk(swarm.node(0), 'service', 'ls', '--quiet'), '')
})
