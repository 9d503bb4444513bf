/**
 * Measures the cost of idle swarms of one and three nodes: each daemon's CPU time, wake-ups, bytes
 * sent and received, including headers, and bytes written to disk. The daemons run in network
 * namespaces, so this requires root.
 *
 * `node bench/idle.ts [--rest 300] [--seconds 600] [--tasks 12] [--workers 0] [--profile DIRECTORY]`.
 * `--three` measures only three managers on a fast network. `--first` also measures release 0.1.0.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { skeinOk, type Daemon } from '../scripts/daemon-process.ts'
import { earlierRelease } from '../cluster-tests/harness/releases.ts'
import { HostSwarm, TestHosts } from '../cluster-tests/harness/hosts.ts'
import { IMAGE } from '../cluster-tests/harness/swarm.ts'
import { countWakeups } from '../cluster-tests/harness/wakeups.ts'
import { readCpuSeconds } from '../cluster-tests/harness/peers/process-table.ts'
import { markdownTable } from './statistics.ts'

const { values } = parseArgs({
  options: {
    // V8 releases memory in the first minutes of idleness, and some work runs every ten minutes.
    rest: { type: 'string', default: '300' },
    seconds: { type: 'string', default: '600' },
    three: { type: 'boolean', default: false },
    workers: { type: 'string', default: '0' },
    tasks: { type: 'string', default: '12' },
    profile: { type: 'string' },
    first: { type: 'boolean', default: false },
  },
})
const MANAGERS = 3
const size = MANAGERS + Number(values.workers)
const seconds = Number(values.seconds)
const rows: string[][] = []

function writtenBytes(pid: number): number {
  return Number(/^write_bytes: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1])
}

/** Measures the running daemons and adds a table row for each. */
async function measure(label: string, hosts: TestHosts, swarm: HostSwarm): Promise<void> {
  await sleep(1_000 * Number(values.rest))
  const leader = await swarm.leader()
  const read = (): readonly (readonly number[])[] =>
    swarm.daemons.map(({ pid }, index) => {
      const bytes = [hosts.bytes(index, 'tx'), hosts.bytes(index, 'rx')]
      return [readCpuSeconds(pid) ?? 0, countWakeups(pid), ...bytes, writtenBytes(pid)]
    })
  const before = read()
  await sleep(1_000 * seconds)
  for (const [index, after] of read().entries()) {
    const [cpu = 0, ...rest] = after.map((value, at) => {
      // Disk writes are a total, because a small rate would be rounded to zero.
      return (value - (before[index]?.[at] ?? 0)) / (at === after.length - 1 ? 1 : seconds)
    })
    const managerRole = swarm.daemons[index] === leader ? 'leader' : 'follower'
    const role = index < MANAGERS ? managerRole : 'worker'
    const row = [label, role, (100 * cpu).toFixed(2), ...rest.map((value) => value.toFixed(0))]
    process.stderr.write(`${row.join(', ')}\n`)
    rows.push(row)
  }
}

const profiled =
  values.profile === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${values.profile}`]
const env = { NODE_OPTIONS: [process.env['NODE_OPTIONS'] ?? '', ...profiled].join(' ').trim() }
const settings = Array.from({ length: size }, () => ({ env }))

/** Starts three managers with running tasks, and returns the first. */
async function startThreeManagers(swarm: HostSwarm): Promise<Daemon> {
  await swarm.start()
  await swarm.form(MANAGERS)
  await swarm.loadImage()
  const first = swarm.node(0)
  const create = ['service', 'create', '--detach', '--name', 'web', '--replicas', values.tasks]
  await skeinOk(first, ...create, IMAGE)
  await swarm.untilRunning(first, Number(values.tasks), 120_000)
  return first
}

if (!values.three) {
  using hosts = new TestHosts('skb-q', '172.31.87', 1)
  await using swarm = new HostSwarm(hosts, 1, settings)
  await swarm.start()
  await swarm.form(1)
  await measure('single node', hosts, swarm)
  await swarm.node(0).kill('SIGTERM')
}
{
  using hosts = new TestHosts('skb-q', '172.31.87', size)
  await using swarm = new HostSwarm(hosts, size, settings)
  const first = await startThreeManagers(swarm)
  await measure('three managers', hosts, swarm)
  if (!values.three) {
    for (const { name } of swarm.daemons.map(({ options }) => options)) {
      await skeinOk(first, 'node', 'update', '--label-add', 'skein.link=metered', name)
    }
    await measure('three managers, metered', hosts, swarm)
  }
  await Promise.all(swarm.daemons.map((item) => item.kill('SIGTERM')))
}
if (values.first) {
  const program = earlierRelease('0.1.0')
  if ('need' in program) throw new Error(program.reason)
  using hosts = new TestHosts('skb-q', '172.31.87', 3)
  await using swarm = new HostSwarm(
    hosts,
    3,
    settings.map((item) => ({ ...item, program })),
  )
  await startThreeManagers(swarm)
  await measure('three managers, release 0.1.0', hosts, swarm)
  await Promise.all(swarm.daemons.map((item) => item.kill('SIGTERM')))
}
const heading = [
  'Swarm',
  'Node',
  'CPU (%)',
  'Wake-ups/s',
  'Sent (bytes/s)',
  'Received (bytes/s)',
  'Written to disk (bytes)',
]
process.stdout.write(`${markdownTable([heading, ...rows])}\n`)
