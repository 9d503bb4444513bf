/**
 * Takes a site with floating addresses through drains, crashes and misconfigurations. The first node
 * uses the kernel's balancer, and the second uses the userspace balancer and has a small disk.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { createServer, isIPv6 } from 'node:net'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at, defined } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { BALLAST_FILE } from '../../src/host/ballast.ts'
import { floatingDirectory, startedAddresses } from '../../src/host/floating-addresses.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { isAlive } from '../../src/host/process-identity.ts'
import type { TestHost } from '../../src/network/testing/conformance-peers.ts'
import { bindInNetns, listenInNetns, netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { CLIENT, FloatingSite } from '../harness/floating-site.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { killKeepalived, supervisorsOf } from '../harness/keepalived.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { querySpeaker } from '../harness/speaker.ts'
import { IMAGE } from '../harness/swarm.ts'
import { namespaceOf } from '../harness/task-dns.ts'

const step = testRequiring('namespaces', 'nftables', 'mounts', 'keepalived', 'ipv6').serial
const NETWORK = '172.30.62'
const PORTS = { ingress: 8080, host: 8081, exact: 8082 } as const

const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())
let site: FloatingSite
let disk: SmallDisk

function clientFor(host: string): TestHost {
  const { names, addresses, addresses6 } = site.hosts
  return netnsHost(`/run/netns/${names[CLIENT]}`, at(isIPv6(host) ? addresses6 : addresses, CLIENT))
}

/** Returns the client's address as the replica sees it. */
function overTcp(host: string, port: number): Promise<string> {
  return until(`${host} port ${port}`, () => querySpeaker(clientFor(host), { host, port }))
}

/** Sends a single datagram, and returns the source of the reply. */
async function overUdp(host: string, port: number): Promise<string> {
  await using socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  await clientFor(host).bind(socket)
  socket.send('hello', port, host)
  const [, sender] = await once(socket, 'message', { signal: AbortSignal.timeout(10_000) })
  return (sender as { readonly address: string }).address
}

/** keepalived exits about a second after it hands over, and only then is its directory removed. */
function untilCleanedUp({ dataDirectory }: Daemon): Promise<boolean> {
  return until('the cleanup', () => Promise.resolve(startedAddresses(dataDirectory).length === 0))
}

/** The replicas only hold network namespaces, in which this process opens the target ports. */
async function createService(): Promise<void> {
  const ports = ['tcp', 'udp'].flatMap((protocol) => [
    `-p=${PORTS.ingress}:80/${protocol}`,
    `-p=mode=host,published=${PORTS.host},target=80,protocol=${protocol}`,
    `-p=${site.addresses[0]}:${PORTS.exact}:80/${protocol}`,
    `-p=[${site.addresses[1]}]:${PORTS.exact}:80/${protocol}`,
  ])
  const flags = ['--name=web', '--mode=global', '--stop-grace-period=0s', ...ports]
  const idle = ['--health-cmd=true', '--health-interval=1s', IMAGE, 'sleep', '3600']
  await site.swarm.loadImage()
  await skeinOk(site.manager, 'service', 'create', '-d', ...flags, ...idle)
  await site.swarm.untilRunning(site.manager, 2)
  for (const task of await runningTasks(site.manager, 'web')) {
    const netns = `/run/netns/${namespaceOf(task)}`
    const tcp = createServer((client) =>
      client.on('error', () => {}).end(`${client.remoteAddress}`),
    )
    await listenInNetns(cleanup.use(tcp), netns, 80)
    const udp = createSocket('udp4', (data, from) => udp.send(data, from.port, from.address))
    bindInNetns(cleanup.use(udp), netns, 80)
  }
}

step('two nodes elect one holder', async (t) => {
  disk = cleanup.use(new SmallDisk(256))
  const second = { env: { SKEIN_BALANCER: 'userspace' }, dataDirectory: join(disk.path, 'n2') }
  site = cleanup.use(new FloatingSite('sktfb', NETWORK, [{}, second]))
  await site.start()
  await site.untilListed(0, 'holder', 'backup')
  t.true(site.isHeldBy(0))
})

step('every kind of published port answers, before and after a drain', async (t) => {
  await createService()
  t.is(await overTcp(site.addresses[0], PORTS.exact), at(site.hosts.addresses, CLIENT))
  for (const node of [0, 1]) {
    await site.untilHeldBy(node)
    for (const host of site.addresses) {
      for (const port of Object.values(PORTS).toReversed()) {
        await overTcp(host, port)
        t.is(await overUdp(host, port), host, `port ${port} on node ${node}`)
      }
    }
    await site.update(0, '--availability=drain')
  }
  await skeinOk(site.manager, 'service', 'rm', 'web')
})

step('a drained node holds the address if no other node can', async (t) => {
  site.hosts.setLink(1, 'down')
  await site.untilHeldBy(0)
  await site.update(0, '--availability=active')
  site.hosts.setLink(1, 'up')
  await site.untilListed(0, 'holder', 'backup')
  t.pass()
})

step('a firewall that blocks VRRP is reported until it is opened', async (t) => {
  const chain = 'chain input { type filter hook input priority 0; meta l4proto 112 drop; }'
  for (const node of [0, 1]) site.hosts.run(node, 'nft', `table inet wall { ${chain}; }`)
  t.log(await site.untilStatus(/several holders.*allow VRRP/))
  await site.update(1, '--availability=drain')
  for (const node of [0, 1]) site.hosts.run(node, 'nft', 'delete table inet wall')
  await site.untilHeldBy(0)
  await site.untilStatus(/^(?!.*floating)/)
  await site.update(1, '--availability=active')
  t.pass()
})

step('a crash of keepalived leaves no address behind, even without a daemon', async (t) => {
  await site.manager.kill()
  for (const [index, file] of ['keepalived.pid', 'vrrp.pid'].entries()) {
    const directory = floatingDirectory(site.manager.dataDirectory, at(site.addresses, index))
    process.kill(Number(readFileSync(join(directory, file), 'utf8')), 'SIGKILL')
  }
  await site.untilHeldBy(1)
  await site.manager.start()
  await site.untilListed(0, 'backup', 'holder')
  await killKeepalived(site.swarm.node(1))
  await site.untilListed(0, 'holder', 'backup')
  t.true(site.isHeldBy(0))
})

step('the address stays through a restart of the daemon', async (t) => {
  const before = await supervisorsOf(site.manager)
  await site.manager.restart()
  await site.untilListed(0, 'holder', 'backup')
  t.deepEqual(await supervisorsOf(site.manager), before)
})

step('keepalived is restarted when its device is created again', async (t) => {
  const worker = site.swarm.node(1)
  const before = await supervisorsOf(worker)
  // A running daemon might look while the device is gone, and restart keepalived for that reason.
  await worker.kill('SIGTERM')
  site.hosts.recreateDevice(1)
  await worker.start()
  await until('the old keepalived to stop', () => Promise.resolve(!before.some(isAlive)))
  await site.update(0, '--availability=drain')
  await site.untilListed(0, 'backup', 'holder')
  await site.update(0, '--availability=active')
  await site.update(1, '--availability=drain')
  await t.notThrowsAsync(site.untilListed(0, 'holder', 'backup'))
  await site.update(1, '--availability=active')
})

step('a node whose daemon stays down holds the address until another can', async (t) => {
  const { manager, swarm } = site
  const worker = swarm.node(1)
  const untilStopped = (daemon: Daemon): Promise<boolean> =>
    until('keepalived to stop', async () => !(await supervisorsOf(daemon)).some(isAlive), 60_000)
  await site.update(1, '--availability=drain')
  await manager.kill('SIGTERM')
  t.true(site.isHeldBy(0))
  await untilStopped(manager)
  t.true(site.isHeldBy(1))

  await worker.kill('SIGTERM')
  const before = await supervisorsOf(worker)
  // The supervisor writes this file in each round, so a second write shows that it has carried on.
  const file = join(floatingDirectory(worker.dataDirectory, site.addresses[0]), 'preferred')
  const writes = new Set<number>()
  await until(
    'two rounds without a lease',
    () => Promise.resolve(writes.add(statSync(file).mtimeMs).size > 2),
    60_000,
  )
  t.true(site.isHeldBy(1))
  await worker.start()
  await manager.start()
  await site.update(1, '--availability=active')
  await site.update(0, '--availability=drain')
  await site.untilListed(0, 'backup', 'holder')
  await site.update(0, '--availability=active')
  t.deepEqual(await supervisorsOf(worker), before)
})

step('a node whose full disk has cut it off holds the address only as a last resort', async (t) => {
  const worker = site.swarm.node(1)
  rmSync(join(worker.dataDirectory, BALLAST_FILE), { force: true })
  disk.fill()
  let count = 0
  await until(
    'the worker to fail',
    async () => {
      await site.update(0, `--label-add=filler=${(count += 1)}${'x'.repeat(60_000)}`)
      return worker.log().includes('not participating')
    },
    90_000,
  )
  await site.untilHeldBy(0)
  await site.update(0, '--label-rm=skein.floating-ip')
  await site.untilHeldBy(1)
  disk.free()
  await until(
    'the worker to resume',
    async () => (await skeinOk(worker, 'info')).includes('Swarm: active'),
    60_000,
  )
  await t.notThrowsAsync(untilCleanedUp(site.manager))
})

step('an address that another program deletes comes back', async (t) => {
  site.hosts.run(1, 'ip', 'address', 'del', `${site.addresses[0]}/32`, 'dev', 'eth0')
  await t.notThrowsAsync(site.untilHeldBy(1))
})

step('a holder whose own address changes advertises the new one', async (t) => {
  site.hosts.run(1, 'ip', 'address', 'del', `${NETWORK}.2/24`, 'dev', 'eth0')
  site.hosts.run(1, 'ip', 'address', 'add', `${NETWORK}.99/24`, 'dev', 'eth0')
  await until(
    'the new address',
    async () => {
      const nodes = await site.swarm.nodes(site.manager)
      return nodes.some(({ Status }) => Status.Addr === `${NETWORK}.99`)
    },
    90_000,
  )
  await t.notThrowsAsync(site.untilHeldBy(1))
})

step('two addresses with the same router ID do not clash', async (t) => {
  const sameId = '172.30.63.49'
  await site.label(0, `${sameId}/23`)
  await until('the second address', () => Promise.resolve(site.has(0, sameId)))
  t.true(site.isHeldBy(1))
})

step('a worker that boots without a quorum takes the address', async (t) => {
  for (const [index, daemon] of site.swarm.daemons.entries()) {
    await site.swarm.cutPower(daemon)
    site.hosts.reset(index)
  }
  await site.swarm.node(1).start()
  await t.notThrowsAsync(site.untilHeldBy(1))
  await site.manager.start()
})

step('a wrong subnet and a holder outside the site are reported', async (t) => {
  await site.label(0, '10.99.0.5/24')
  await site.untilStatus(/no connected interface has an address in 10.99.0.0\/24/)
  await site.update(0, '--label-add=skein.site=other')
  await site.label(0)
  await t.notThrowsAsync(site.untilStatus(/not held by any node of this site/))
})

step('leaving and purging remove the address and stop keepalived', async (t) => {
  const supervisors = (await Promise.all(site.swarm.daemons.map(supervisorsOf))).flat()
  await skeinOk(site.swarm.node(1), 'swarm', 'leave')
  t.false(site.addresses.some((address) => site.has(1, address)))
  await site.untilHeldBy(0)
  await site.manager.kill()
  site.hosts.run(
    0,
    'env',
    `PATH=${process.env['PATH']}`,
    SKEIN,
    'daemon',
    '--purge',
    '--data-dir',
    site.manager.dataDirectory,
  )
  t.true(site.isHeldBy())
  t.deepEqual(supervisors.filter(isAlive), [])
})

step('the address follows a port in host mode, unless that would close another', async (t) => {
  await using own = new FloatingSite('sktfe', NETWORK)
  const { manager, swarm, hosts } = own
  await own.start()
  await swarm.loadImage()
  const create = async (name: string, node: string, port: number): Promise<void> => {
    const publish = `-p=mode=host,published=${port},target=80`
    const flags = [`--constraint=node.hostname==${node}`, '--stop-grace-period=0s', publish]
    const server = [IMAGE, 'busybox', 'nc', '-ll', '-p', '80', '-e', 'busybox', 'echo', name]
    await skeinOk(
      manager,
      'service',
      'create',
      '-d',
      `--name=${name}`,
      '--no-healthcheck',
      ...flags,
      ...server,
    )
  }
  const client = netnsHost(`/run/netns/${hosts.names[CLIENT]}`, at(hosts.addresses, CLIENT))
  const answer = (port: number): Promise<string> =>
    until('an answer', () => querySpeaker(client, { host: own.addresses[0], port }))

  await create('first', 'n2', 8080)
  await own.untilHeldBy(1)
  t.regex(await answer(8080), /first/)
  await create('second', 'n1', 8081)
  t.log(await own.untilStatus(/no reachable replica on 8081\/tcp \(second\), and no node/))
  t.true(own.isHeldBy(1))
  await skeinOk(manager, 'service', 'rm', 'first')
  await own.untilHeldBy(0)
  t.regex(await answer(8081), /second/)
  await own.untilStatus(/^(?!.*floating)/)
})

step('a missing or failing keepalived is reported until it works', async (t) => {
  using hosts = new TestHosts('sktfc', NETWORK, 1)
  const wrapper = [...TestHosts.inside(at(hosts.names, 0)), 'unshare', '--mount']
  await using swarm = new HostSwarm(hosts, 1, [{ wrapper }])
  await swarm.start()
  await swarm.form(1)
  const daemon = swarm.node(0)
  const program = defined(findTool('keepalived'), 'keepalived')
  const forDaemon = (...command: readonly string[]): string =>
    hosts.run(0, 'nsenter', '--mount', `--target=${daemon.pid}`, ...command, program)
  const untilStatus = (pattern: RegExp): Promise<boolean> =>
    until(`${pattern}`, async () => pattern.test((await skein(daemon, 'status')).stdout))

  forDaemon('mount', '--bind', '/dev/null')
  await skeinOk(daemon, 'node', 'update', `--label-add=skein.floating-ip=${NETWORK}.70/24`, 'n1')
  await untilStatus(/keepalived is not installed/)
  forDaemon('mount', '--bind', '/bin/false')
  await untilStatus(/keepalived exited/)
  forDaemon('umount', '--lazy', program)
  await untilStatus(/^(?!.*keepalived)/s)
  t.regex(await skeinOk(daemon, 'node', 'floating-ips'), /n1 +holder/)
})

step('a daemon that starts outside a swarm removes an address that was left behind', async (t) => {
  using hosts = new TestHosts('sktfd', NETWORK, 1)
  await using swarm = new HostSwarm(hosts, 1)
  await swarm.start()
  const daemon = swarm.node(0)
  mkdirSync(floatingDirectory(daemon.dataDirectory, `${NETWORK}.71`), { recursive: true })
  await daemon.restart()
  await t.notThrowsAsync(untilCleanedUp(daemon))
})
