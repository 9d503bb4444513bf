/**
 * Tests the kernel data plane with real daemons and containers, using three simulated hosts and an
 * external client. It uses IPVS if the kernel has it, and nftables otherwise. Requests are sent
 * from every realistic source: an external client, a host, containers on the same network and on
 * another network, and a replica of the target service itself.
 */
import { execFile } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { nodeIdOf } from '../harness/web.ts'

const PORT = 8079
const CLIENT = 3
const REPLICAS = 6
/** With this many connections, a replica is missed by chance once in six million runs. */
const REQUESTS = 16 * REPLICAS

/** Serves a script that prints the client's address and the replica's host name. */
const WHO_SERVER_SCRIPT = `mkdir -p /tmp/w/cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR $(hostname)\\n' > /tmp/w/cgi-bin/who; chmod +x /tmp/w/cgi-bin/who; httpd -f -p 80 -h /tmp/w & trap 'exit 0' TERM; wait`

const kernelTest = testRequiring('namespaces', 'nftables').serial

interface Results {
  readonly ok: Map<string, number>
  readonly failed: number
}

/** Requests `url` from a namespace `times` times, each on a new connection. */
async function sendRequests(namespace: string, url: string, times: number): Promise<Results> {
  const ok = new Map<string, number>()
  let failed = 0
  for (let i = 0; i < times; i += 1) {
    const args = [...TestHosts.inside(namespace).slice(1), 'curl', '-s', '-m', '3', url]
    try {
      const { stdout } = await promisify(execFile)('nsenter', args)
      ok.set(stdout.trim(), (ok.get(stdout.trim()) ?? 0) + 1)
    } catch {
      failed += 1
    }
  }
  return { ok, failed }
}

/** Sends requests from the external client to a host until `stop` is called. */
function startLoad(
  hosts: TestHosts,
  host: number,
): { stop(): Promise<{ sent: number; failed: number }> } {
  const stopped = new AbortController()
  const url = `http://${hosts.addresses[host]}:${PORT}/`
  const loop = (async () => {
    let sent = 0
    let failed = 0
    while (!stopped.signal.aborted) {
      const { failed: missed } = await sendRequests(hosts.names[CLIENT] ?? '', url, 1)
      sent += 1
      failed += missed
    }
    return { sent, failed }
  })()
  return {
    stop() {
      stopped.abort()
      return loop
    },
  }
}

/** Asserts that a request from the task gets no response. */
async function assertNoResponse(t: ExecutionContext, task: TaskJson, url: string): Promise<void> {
  const { ok } = await sendRequests(namespaceOf(task), url, 1)
  t.is(ok.size, 0, `${url} must not respond to ${task.ID}`)
}

async function tasksOf(swarm: HostSwarm, service: string): Promise<TaskJson[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: { [service]: true } }))
  const tasks = (await api(swarm.node(0).socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
  return tasks.filter((task) => task.Status.State === 'running' && task.DesiredState === 'running')
}

interface SampleTasks {
  readonly webTask: TaskJson
  readonly dbTask: TaskJson
  readonly apiTask: TaskJson
}

async function checkNameResolution(
  t: ExecutionContext,
  { webTask, apiTask }: SampleTasks,
): Promise<void> {
  const [vip = ''] = resolve(webTask, 'web')
  const results = await sendRequests(namespaceOf(webTask), `http://${vip}/`, 6 * REPLICAS)
  t.is(results.failed, 0, 'a replica must reach its service, including itself')
  t.is(results.ok.size, REPLICAS)
  t.is(resolve(webTask, 'tasks.web').length, REPLICAS)
  t.deepEqual(resolve(webTask, 'db'), [], 'a name on another network must not resolve')
  t.is(resolve(apiTask, 'db').length, 1)
  const [dbVip = ''] = resolve(apiTask, 'db')
  t.is((await sendRequests(namespaceOf(apiTask), `http://${dbVip}/`, 4)).failed, 0)
}

async function checkIsolation(
  t: ExecutionContext,
  hosts: TestHosts,
  { webTask, dbTask, apiTask }: SampleTasks,
): Promise<void> {
  const client = hosts.names[CLIENT] ?? ''
  const [vip = ''] = resolve(webTask, 'web')
  const [dbVip = ''] = resolve(apiTask, 'db')
  const [dbAddress = ''] = resolve(dbTask, 'tasks.db')
  await assertNoResponse(t, webTask, `http://${dbVip}/`)
  await assertNoResponse(t, webTask, `http://${dbAddress}/`)
  await assertNoResponse(t, dbTask, `http://${vip}/`)
  await assertNoResponse(t, webTask, `http://${vip}:2377/`)
  await assertNoResponse(t, webTask, `http://${vip.replace(/\d+$/, '200')}/`)
  for (const address of [vip, dbVip, dbAddress]) {
    hosts.run(CLIENT, 'ip', 'route', 'replace', `${address}/32`, 'via', hosts.addresses[0] ?? '')
    t.is(
      (await sendRequests(client, `http://${address}/`, 1)).ok.size,
      0,
      `${address} from outside`,
    )
  }
}

kernelTest('containers, hosts and external clients reach services and nothing else', async (t) => {
  using hosts = new TestHosts('skt-d', '172.31.79', 4)
  await using swarm = await HostSwarm.formed(hosts, 3)
  const first = swarm.node(0)
  const driver = await driverOf(swarm)
  t.log(`driver: ${driver}`)
  t.true(['ipvs', 'nftables'].includes(driver))
  for (const name of ['front', 'back']) await skeinOk(first, 'network', 'create', name)
  const create = ['service', 'create', '--detach', '--restart-delay', '0s']
  const front = ['--name', 'web', '--network', 'front', '--publish', `${PORT}:80`]
  await skeinOk(first, ...create, ...front, '--replicas', String(REPLICAS), IMAGE)
  const back = ['--name', 'db', '--network', 'back', '--replicas', '2']
  await skeinOk(first, ...create, ...back, IMAGE)
  const both = ['--name', 'api', '--network', 'front', '--network', 'back', '--replicas', '1']
  await skeinOk(first, ...create, ...both, IMAGE)
  await swarm.untilRunning(first, REPLICAS + 3, 60_000)
  const [web, db, apiTasks] = await Promise.all(
    ['web', 'db', 'api'].map((name) => tasksOf(swarm, name)),
  )
  const [webTask, dbTask, apiTask] = [web?.[0], db?.[0], apiTasks?.[0]]
  if (webTask === undefined || dbTask === undefined || apiTask === undefined)
    throw new Error('tasks')
  const client = hosts.names[CLIENT] ?? ''
  for (const address of hosts.addresses.slice(0, 3)) {
    const url = `http://${address}:${PORT}/`
    const { ok, failed } = await sendRequests(client, url, REQUESTS)
    t.is(failed, 0, url)
    t.is(ok.size, REPLICAS, 'every replica must respond through every host')
    t.is((await sendRequests(hosts.names[0] ?? '', url, 10)).failed, 0, `from a host: ${url}`)
    t.is((await sendRequests(namespaceOf(webTask), url, 10)).failed, 0, `from a container: ${url}`)
  }
  t.is((await sendRequests(hosts.names[0] ?? '', `http://127.0.0.1:${PORT}/`, 5)).failed, 0)

  await checkNameResolution(t, { webTask, dbTask, apiTask })
  await checkIsolation(t, hosts, { webTask, dbTask, apiTask })

  for (const daemon of swarm.daemons.slice(1)) await skeinOk(daemon, 'swarm', 'leave', '--force')
  const leftovers = hosts.run(
    2,
    'sh',
    '-c',
    'ip -br link; ip rule; ip route show table all; nft list tables',
  )
  t.notRegex(
    leftovers,
    /\bs[kv][0-9a-z]{8}\b|skein_|proto 83|fwmark/,
    'a node that leaves must remove its network state',
  )
})

kernelTest('no request fails during scaling, updates, drains and daemon restarts', async (t) => {
  using hosts = new TestHosts('skt-d', '172.31.79', 4)
  await using swarm = await HostSwarm.formed(hosts, 3)
  const first = swarm.node(0)
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'web']
  const updateFlags = ['--update-delay', '1s', '--update-order', 'start-first']
  const publish = ['--publish', `${PORT}:80`, '--replicas', '3', ...updateFlags]
  const grace = ['--stop-grace-period', '5s']
  await skeinOk(
    first,
    ...create,
    ...publish,
    ...grace,
    '--entrypoint',
    'sh',
    IMAGE,
    '-c',
    WHO_SERVER_SCRIPT,
  )
  await swarm.untilRunning(first, 3, 60_000)
  const url = `http://${hosts.addresses[1]}:${PORT}/cgi-bin/who`
  await until('the replicas to serve', async () => {
    const { ok, failed } = await sendRequests(hosts.names[CLIENT] ?? '', url, 12)
    const sources = new Set([...ok.keys()].map((response) => /[\d.]+\.\d+/.exec(response)?.[0]))
    if (failed > 0 || ok.size !== 3) return false
    t.deepEqual(
      [...sources],
      [hosts.addresses[CLIENT]],
      "each replica must see the client's address",
    )
    return true
  })

  const clients = [0, 1, 2].map((host) => startLoad(hosts, host))
  await skeinOk(first, 'service', 'scale', '--detach', 'web=6')
  await swarm.untilRunning(first, 6, 60_000)
  await skeinOk(first, 'service', 'scale', '--detach', 'web=3')
  await until('three replicas to remain', async () => (await tasksOf(swarm, 'web')).length === 3)
  await replaceAll(swarm)
  await drainHost(swarm, 2)
  await sleep(1_000)
  for (const daemon of swarm.daemons) {
    await daemon.kill('SIGTERM')
    await sleep(500)
    await daemon.start()
    await sleep(1_500)
  }
  const results = await Promise.all(clients.map((client) => client.stop()))
  for (const [host, { sent, failed }] of results.entries()) {
    t.log(`host ${host + 1}: ${sent} requests, ${failed} failed`)
    t.true(sent > 20)
    t.is(failed, 0)
  }
})

/** Forces a rolling update of all replicas. */
async function replaceAll(swarm: HostSwarm): Promise<void> {
  const { socket } = swarm.node(0)
  const before = new Set((await tasksOf(swarm, 'web')).map((task) => task.ID))
  const service = (await api(socket, 'GET', '/services/web')) as {
    readonly Version: { readonly Index: number }
    readonly Spec: { readonly TaskTemplate: object }
  }
  const { Spec: spec, Version: version } = service
  const body = { ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: 1 } }
  await api(socket, 'POST', `/services/web/update?version=${version.Index}`, body)
  const isDone = async (): Promise<boolean> => {
    const tasks = await tasksOf(swarm, 'web')
    return tasks.length === 3 && tasks.every((task) => !before.has(task.ID))
  }
  await until('three new replicas', isDone, 90_000)
}

/** Drains a host and waits until it has no tasks. */
async function drainHost(swarm: HostSwarm, host: number): Promise<void> {
  const id = await nodeIdOf(swarm.node(host))
  await skeinOk(swarm.node(0), 'node', 'update', '--availability', 'drain', id)
  await until('the drained host to be empty', async () => {
    const tasks = await tasksOf(swarm, 'web')
    return tasks.length === 3 && tasks.every((task) => task.NodeID !== id)
  })
}

async function driverOf(swarm: HostSwarm): Promise<string> {
  const info = (await api(swarm.node(0).socket, 'GET', '/info')) as {
    readonly DriverStatus: readonly (readonly [string, string])[]
  }
  return info.DriverStatus.find(([name]) => /balancer/i.test(name))?.[1] ?? ''
}
