/** Tests address pools and the settings of bridge networks through the skein CLI and Compose. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, skeinOk, until } from '../../scripts/daemon-process.ts'
import { Engine } from '../docker-comparison/engine.ts'
import { HOST_ADDRESS, Machine } from '../docker-comparison/machine.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['docker', 'root', 'busybox', 'namespaces', 'nftables'] as const

/** Starts a daemon that is not in a swarm, on a machine of its own. */
async function startNode(resources: AsyncDisposableStack, flags: readonly string[] = []) {
  const machine = resources.use(await Machine.create())
  const settings = { wrapper: machine.prefix, listenAddress: `${HOST_ADDRESS}:2377` }
  const program = { command: [SKEIN], flags }
  const swarm = resources.use(new TestSwarm(1, 0, [{ ...settings, program }]))
  await swarm.start()
  await swarm.loadImage()
  const node = swarm.node(0)
  const { directory } = swarm
  return { node, engine: new Engine({ name: 'skein', socket: node.socket, directory, machine }) }
}

testRequiring(...NEEDS).serial(
  'the skein CLI sets subnets, addresses and links, which survive a daemon crash',
  async (t) => {
    t.timeout(300_000)
    await using resources = new AsyncDisposableStack()
    const pool = ['--default-address-pool', 'base=10.9.0.0/16,size=24']
    const { node, engine } = await startNode(resources, pool)
    const skein = (line: string): Promise<string> => skeinOk(node, ...line.split(' '))
    t.regex(await skein('info'), /Default Address Pools:\n +Base: 10.9.0.0\/16, Size: 24/)
    await skein('network create --scope local --ipv6 pooled')
    const subnets =
      '--subnet 10.1.0.0/24 --subnet 10.2.0.0/24 --ipv6 --subnet fd00:01::/64 --attachable'
    await skein(
      `network create -d bridge ${subnets} --gateway 10.2.0.9 --ip-range 10.1.0.64/26 lab`,
    )
    t.regex(await skein('network ls'), /pooled +bridge +local +10.9.1.0\/24, fd.*\/64/)

    await skein(`run -d --name db --hostname db --network lab --ip6 fd00:1::99 ${IMAGE}`)
    const lab = 'name=lab,ip=10.2.0.5,gw-priority=1,mac-address=02:00:00:00:00:05'
    await skein(`run -d --name web --network ${lab} --network pooled --link db:store ${IMAGE}`)
    const pid = await engine.ok('inspect', '--format', '{{.State.Pid}}', 'web')
    const inWeb = async (command: string): Promise<string> =>
      (await engine.shell(`nsenter --target ${pid} --net ${command}`)).stdout
    t.regex(await inWeb('ip route show default'), /via 10.2.0.9 dev eth0/)
    t.regex(await inWeb('ip link show eth0'), /02:00:00:00:00:05/)
    t.regex(await skein('exec web wget -qO- http://10.1.0.65/'), /^replica db/)
    const timeout = 'cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait'
    t.is((await engine.shell(timeout)).stdout, '3600\n')

    const resolveLink = (): Promise<string> => inWeb('busybox nslookup store 127.0.0.11')
    t.regex(await resolveLink(), /fd00:1::99/)
    await node.kill('SIGKILL')
    await until('the keeper to answer', async () => (await resolveLink()).includes('fd00:1::99'))
    await node.start()
    await until('the new daemon to answer', async () => (await resolveLink()).includes('10.1.0.65'))
    t.regex(await skein('network inspect lab'), /"Subnet": "fd00:01::\/64"/)
    t.regex(await skein('network inspect lab'), /"Attachable": true/)
    t.regex(await inWeb('busybox ping6 -c 1 fd00:1::99'), /1 packets received/)
  },
)

const COMPOSE_FILE = `
services:
  db:
    image: ${IMAGE}
    hostname: db
    mac_address: 02:00:00:00:00:07
    networks:
      default: { ipv4_address: 10.1.0.7, ipv6_address: "fd00:1::7" }
  web:
    image: ${IMAGE}
    links: ["db:store"]
networks:
  default:
    enable_ipv6: true
    driver_opts: { com.docker.network.bridge.name: br-shop, com.docker.network.driver.mtu: 1400 }
    ipam:
      config:
        - { subnet: 10.1.0.0/24, ip_range: 10.1.0.64/26, aux_addresses: { printer: 10.1.0.65 } }
        - { subnet: "fd00:1::/64" }
`

testRequiring(...NEEDS, 'compose-2').serial(
  'Compose sets subnets, addresses and links',
  async (t) => {
    t.timeout(300_000)
    await using resources = new AsyncDisposableStack()
    const { engine } = await startNode(resources)
    writeFileSync(join(engine.directory, 'compose.yml'), COMPOSE_FILE)
    const compose = async (command: string): Promise<string> => {
      const { code, stdout, stderr } = await engine.shell(`docker-compose -p shop ${command}`)
      t.is(code, 0, stderr)
      return stdout
    }
    await compose('up -d')
    const script = 'until wget -qO- http://store/; do sleep 0.1; done; ip address; ip neigh'
    const output = await compose(`exec -T web sh -c 'ping -4 -c 1 store; ${script}'`)
    for (const expected of ['replica db', 'mtu 1400', '10.1.0.66/24', '02:00:00:00:00:07']) {
      t.true(output.includes(expected), `${expected} in ${output}`)
    }
  },
)

testRequiring(...NEEDS).serial('a node runs containers on 250 networks (long)', async (t) => {
  t.timeout(900_000)
  await using resources = new AsyncDisposableStack()
  const { engine } = await startNode(resources)
  for (const name of ['client', 'server']) await engine.ok('run', '-d', '--name', name, IMAGE)
  for (let index = 1; index <= 250; index += 1) {
    const Name = `net${index}`
    t.like(await engine.request('POST', '/networks/create', { Name }), { status: 201 })
    const path = `/networks/${Name}/connect`
    for (const Container of index % 50 === 0 ? ['server', 'client'] : ['server']) {
      t.like(await engine.request('POST', path, { Container }), { status: 200 })
    }
  }
  for (const name of ['server.net50', 'server.net250']) {
    t.regex(await engine.ok('exec', 'client', 'wget', '-qO-', `http://${name}/`), /^replica /)
  }
  t.notRegex(await engine.ok('info', '--format', '{{.Warnings}}'), /local networks/)
})
