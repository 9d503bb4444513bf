/**
 * Encrypted networks with real daemons and containers on two hosts, and somebody who reads all that
 * passes the cable between them: by name, virtual address, replica address and UDP, and while a
 * daemon starts again and the cable is cut.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import type { ExecutionContext } from 'ava'
import { at } from '../../src/base/assert.ts'
import { needing } from '../../src/base/testing/needs.ts'
import { netnsPlace } from '../../src/network/testing/netns-sockets.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import type { TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { WireSearch } from '../harness/wire-search.ts'

const kernelTest = needing('namespaces', 'nftables').serial

/** What is said on each network. */
const SAID = { safe: 'MARKER-OF-THE-SAFE-ONE', open: 'MARKER-OF-THE-OPEN-ONE' } as const
/** Milliseconds for a datagram to arrive. */
const DATAGRAM_MS = 5_000
/** Enough for a balancer to choose each of two replicas. */
const TRIES = 6

/** The two tasks of a service, which are on different hosts. */
async function pairOf(swarm: HostSwarm, service: string): Promise<readonly [TaskJson, TaskJson]> {
  const tasks = await until(`both tasks of ${service}`, async () => {
    const running = await runningTasks(swarm.node(0), service)
    return running.length === 2 && running
  })
  return [at(tasks, 0), at(tasks, 1)]
}

/** Whether a web server hears the text and answers. */
function says(from: TaskJson, address: string, text: string): boolean {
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

/** What arrives when `from` sends a datagram to `to`. */
async function datagram(from: TaskJson, to: TaskJson, text: string): Promise<string> {
  const [client, server] = [createSocket('udp4'), createSocket('udp4')]
  try {
    const place = (task: TaskJson) => netnsPlace(`/run/netns/${namespaceOf(task)}`, addressOf(task))
    await place(from).bind(client)
    await place(to).bind(server)
    const arrived = once(server, 'message', { signal: AbortSignal.timeout(DATAGRAM_MS) })
    client.send(text, server.address().port, addressOf(to))
    return String(((await arrived) as readonly unknown[])[0])
  } finally {
    client.close()
    server.close()
  }
}

/** Has the tasks of a network speak in every way. */
async function converse(t: ExecutionContext, swarm: HostSwarm, name: 'safe' | 'open') {
  const [one, other] = await pairOf(swarm, `on-${name}`)
  const [virtual = ''] = resolve(one, `on-${name}`)
  t.is(resolve(one, `tasks.on-${name}`).length, 2)
  for (let count = 0; count < TRIES; count += 1) t.true(says(one, virtual, SAID[name]), virtual)
  t.true(says(other, addressOf(one), SAID[name]))
  t.is(await datagram(one, other, SAID[name]), SAID[name])
}

kernelTest('what tasks say on an encrypted network cannot be read between hosts', async (t) => {
  using hosts = new TestHosts('skt-e', '172.31.85', 2)
  await using swarm = await HostSwarm.formed(hosts, 2)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  await skeinOk(first, 'network', 'create', '--opt', 'encrypted', 'safe')
  await skeinOk(first, 'network', 'create', 'open')
  for (const name of ['safe', 'open']) {
    const wishes = ['--mode', 'global', '--network', name, '--name', `on-${name}`]
    const made = await skein(first, 'service', 'create', '--detach', ...wishes, IMAGE)
    t.is(made.code, 0, made.stderr)
    t.notRegex(made.stderr, /cannot encrypt/)
  }
  using wire = new WireSearch(`${hosts.names[0]}-0`, Object.values(SAID))
  await converse(t, swarm, 'open')
  t.true(wire.count(SAID.open) > TRIES / 2, 'a plain network can be read')
  await converse(t, swarm, 'safe')
  t.is(wire.count(SAID.safe), 0)

  const [one, other] = await pairOf(swarm, 'on-safe')
  const answers = (): Promise<boolean> =>
    Promise.resolve(
      says(one, addressOf(other), SAID.safe) && says(other, addressOf(one), SAID.safe),
    )
  await second.kill('SIGTERM')
  t.false(await answers(), 'nothing carries it while the daemon is away')
  await second.start()
  await until('the tasks to hear each other again', answers)
  hosts.setLink(1, 'down')
  t.false(await answers())
  hosts.setLink(1, 'up')
  await until('the tasks to hear each other over the mended cable', answers)
  await converse(t, swarm, 'safe')
  t.is(wire.count(SAID.safe), 0)
})
