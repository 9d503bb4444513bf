/**
 * Replaces replicas under load while one daemon is repeatedly frozen, as on an overloaded host.
 * That host's kernel keeps sending connections to stopping replicas, so the replicas must stay up
 * until the frozen daemon has caught up. The test uses three simulated hosts and an external client
 * that sends requests to all of them.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { at } from '../../src/base/assert.ts'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { describeFailure } from '../harness/load.ts'
import { startLoad } from '../harness/load-process.ts'
import { IMAGE } from '../harness/swarm.ts'

const PORT = 8079
const HOSTS = 3
const CLIENT = HOSTS
const REPLICAS = 6
/**
 * Shorter than the link timeout, but long enough that a short fixed shutdown delay would not cover
 * it.
 */
const FROZEN_MS = 1_000
const THAWED_MS = 700
/**
 * The update is repeated until there have been this many freezes, because a fast machine can
 * replace all replicas within a single freeze.
 */
const FREEZES_MIN = 3

/** A server that refuses new connections after its stop signal and finishes the open ones. */
const GRACEFUL_SERVER_SCRIPT = `mkdir /tmp/w; hostname > /tmp/w/index.html; httpd -f -p 80 -h /tmp/w & h=$!; trap 'kill $h; sleep 1; exit 0' TERM; wait`

const kernelTest = testRequiring('namespaces', 'nftables').serial

/** Freezes a daemon repeatedly until `stop` aborts, recording the length of each freeze. */
async function freezeRepeatedly(daemon: Daemon, stop: AbortSignal, freezesMs: number[]) {
  while (!stop.aborted) {
    const startedMs = performance.now()
    daemon.signal('SIGSTOP')
    try {
      await sleep(FROZEN_MS)
    } finally {
      daemon.signal('SIGCONT')
    }
    freezesMs.push(performance.now() - startedMs)
    await sleep(THAWED_MS)
  }
}

/** Forces a rolling update of all replicas. */
async function replaceAll(swarm: HostSwarm): Promise<void> {
  const first = swarm.node(0)
  const before = new Set((await swarm.running(first)).map((task) => task.ID))
  await skeinOk(first, 'service', 'update', '--detach', '--force', 'web')
  const isDone = async (): Promise<boolean> => {
    const tasks = await swarm.running(first)
    return tasks.length === REPLICAS && tasks.every((task) => !before.has(task.ID))
  }
  await until('new replicas', isDone, 120_000)
}

kernelTest('no request fails through a frozen host while replicas stop', async (t) => {
  using hosts = new TestHosts('skt-g', '172.31.86', HOSTS + 1)
  await using swarm = new HostSwarm(hosts, HOSTS)
  await swarm.start()
  // The frozen host is a worker, so the test exercises only its balancer and not Raft.
  await swarm.form(1)
  const [first, frozen] = [swarm.node(0), swarm.node(HOSTS - 1)]
  await swarm.loadImage(first)
  const create = ['service', 'create', '--detach', '--restart-delay', '0s', '--name', 'web']
  const publish = ['--publish', `${PORT}:80`, '--replicas', String(REPLICAS)]
  const updateFlags = ['--update-delay', '0s', '--update-order', 'start-first']
  const run = [
    '--stop-grace-period',
    '5s',
    '--entrypoint',
    'sh',
    IMAGE,
    '-c',
    GRACEFUL_SERVER_SCRIPT,
  ]
  await skeinOk(first, ...create, ...publish, ...updateFlags, ...run)
  await swarm.untilRunning(first, REPLICAS, 60_000)
  const wrapper = TestHosts.inside(at(hosts.names, CLIENT))
  const options = { clients: 3, timeoutMs: 5_000, pauseMs: 5 }
  await until('all hosts to respond', () => {
    for (const host of hosts.addresses.slice(0, HOSTS)) {
      hosts.run(CLIENT, 'curl', '-sf', '-m', '3', '-o', '/dev/null', `http://${host}:${PORT}/`)
    }
    return Promise.resolve(true)
  })
  const loads = hosts.addresses.slice(0, HOSTS).map((host) => {
    return startLoad({ wrapper, host, port: PORT, options })
  })
  await Promise.all(loads.map(({ started }) => started))
  const stop = new AbortController()
  const freezesMs: number[] = []
  const freezing = freezeRepeatedly(frozen, stop.signal, freezesMs)
  try {
    while (freezesMs.length < FREEZES_MIN) await replaceAll(swarm)
  } finally {
    stop.abort()
  }
  await freezing
  await sleep(500)
  const reports = await Promise.all(loads.map((load) => load.stop()))
  const info = (await api(first.socket, 'GET', '/info')) as { readonly DriverStatus: unknown }
  t.log(JSON.stringify(info.DriverStatus))
  t.log(`frozen ${freezesMs.length} times, for at most ${Math.round(Math.max(...freezesMs))} ms`)
  for (const [host, { requests, failures }] of reports.entries()) {
    t.log(`host ${host + 1}: ${requests} requests, ${failures.length} failed`)
    t.true(requests > 100)
    t.deepEqual(
      failures.map((failure) => describeFailure(failure)),
      [],
    )
  }
})
