/**
 * Tests encrypted networks with real daemons and containers on two hosts while capturing all
 * traffic between them. It covers names, virtual addresses, replica addresses and UDP, as well as a
 * daemon restart and a link failure.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { WireSearch } from '../harness/wire-search.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

/** The marker text that is sent on each network. `safe` is encrypted and `open` is not. */
const MARKERS = { safe: 'ENCRYPTED-NETWORK-MARKER', open: 'PLAINTEXT-NETWORK-MARKER' } as const
/** How long to wait for a datagram. */
const DATAGRAM_TIMEOUT_MS = 5_000
/** Enough requests for the balancer to pick both replicas. */
const REQUESTS = 6

/** The two tasks of a service, which are on different hosts. */
async function untilTaskPair(
  swarm: HostSwarm,
  service: string,
): Promise<readonly [TaskJson, TaskJson]> {
  const tasks = await until(`both tasks of ${service}`, async () => {
    const running = await runningTasks(swarm.node(0), service)
    return running.length === 2 && running
  })
  return [at(tasks, 0), at(tasks, 1)]
}

/** Sends the text to a web server and returns whether it responded. */
function sendText(from: TaskJson, address: string, text: string): boolean {
  try {
    const url = `http://${address}/${text}`
    runInside(namespaceOf(from), 'curl', '-s', '-m', '3', '-o', '/dev/null', url)
    return true
  } catch {
    return false
  }
}

function addressOf(task: TaskJson): string {
  const text = runInside(namespaceOf(task), 'ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0')
  return /inet ([^/]+)\//.exec(text)?.[1] ?? ''
}

/** Sends a datagram between two tasks and returns the text that arrived. */
async function sendDatagram(from: TaskJson, to: TaskJson, text: string): Promise<string> {
  const [client, server] = [createSocket('udp4'), createSocket('udp4')]
  try {
    const taskHost = (task: TaskJson) =>
      netnsHost(`/run/netns/${namespaceOf(task)}`, addressOf(task))
    await taskHost(from).bind(client)
    await taskHost(to).bind(server)
    const arrived = once(server, 'message', { signal: AbortSignal.timeout(DATAGRAM_TIMEOUT_MS) })
    client.send(text, server.address().port, addressOf(to))
    return String(((await arrived) as readonly unknown[])[0])
  } finally {
    client.close()
    server.close()
  }
}

/** Sends the network's marker between its tasks over every kind of path. */
async function exchangeMarkers(t: ExecutionContext, swarm: HostSwarm, name: 'safe' | 'open') {
  const [task, other] = await untilTaskPair(swarm, `on-${name}`)
  const [vip = ''] = resolve(task, `on-${name}`)
  t.is(resolve(task, `tasks.on-${name}`).length, 2)
  const address = addressOf(task)
  for (let count = 0; count < REQUESTS; count += 1) {
    t.true(sendText(task, vip, MARKERS[name]), vip)
    // The balancer picks at random, so only direct requests are certain to cross between hosts.
    t.true(sendText(other, address, MARKERS[name]), address)
  }
  t.is(await sendDatagram(task, other, MARKERS[name]), MARKERS[name])
}

kernelTest('traffic on an encrypted network is unreadable between hosts', async (t) => {
  using hosts = new TestHosts('skt-e', '172.31.85', 2)
  await using swarm = await HostSwarm.formed(hosts, 2)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await skeinOk(first, 'network', 'create', '--opt', 'encrypted', 'safe')
  await skeinOk(first, 'network', 'create', 'open')
  for (const name of ['safe', 'open']) {
    const flags = ['--mode', 'global', '--network', name, '--name', `on-${name}`]
    const created = await skein(first, 'service', 'create', '--detach', ...flags, IMAGE)
    t.is(created.code, 0, created.stderr)
    t.notRegex(created.stderr, /cannot encrypt/)
  }
  using wire = new WireSearch(`${hosts.names[0]}-0`, Object.values(MARKERS))
  await exchangeMarkers(t, swarm, 'open')
  t.true(
    wire.count(MARKERS.open) > REQUESTS / 2,
    'traffic on an unencrypted network must be readable',
  )
  await exchangeMarkers(t, swarm, 'safe')
  t.is(wire.count(MARKERS.safe), 0)

  const [task, other] = await untilTaskPair(swarm, 'on-safe')
  const isConnected = (): Promise<boolean> =>
    Promise.resolve(
      sendText(task, addressOf(other), MARKERS.safe) &&
        sendText(other, addressOf(task), MARKERS.safe),
    )
  const hasWireguard = firstMissing('wireguard') === undefined
  for (const { socket } of hasWireguard ? [first, second] : []) {
    await until('WireGuard to carry the traffic', async () =>
      JSON.stringify(await api(socket, 'GET', '/skein/links')).includes('WireGuard'),
    )
  }
  await second.kill('SIGTERM')
  t.is(await isConnected(), hasWireguard, 'only WireGuard works while the daemon is down')
  await second.start()
  await until('the tasks to reach each other again', isConnected)
  hosts.setLink(1, 'down')
  t.false(await isConnected())
  hosts.setLink(1, 'up')
  await until('the tasks to reach each other over the restored link', isConnected)
  await exchangeMarkers(t, swarm, 'safe')
  t.is(wire.count(MARKERS.safe), 0)
})
