/**
 * Counts the disk writes of idle clusters: `node bench/raft/idle.ts --seconds 600 --of
 * mesh,tcp,etcd,swarm`. Each cluster has three servers that elect a leader, take some writes and
 * are then left idle. Writes are counted both by raft-ts's own metric and externally
 * (file-writes.ts). `swarm` is three Skein managers without services, and `service` is the same
 * with six running tasks. Prints one JSON line per cluster and then a table.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { findProcesses } from '../../cluster-tests/harness/peers/process-table.ts'
import { markdownTable } from '../statistics.ts'
import { FileWatch, type FileWrites } from './file-writes.ts'
import { Generator } from './generator.ts'
import { KvClient } from './kv-client.ts'
import { SIDES, Side, type SideName } from './sides.ts'

const SUBJECTS = [...SIDES, 'swarm', 'service'] as const
type Subject = (typeof SUBJECTS)[number]

/** Subnets of 127.0.0.0/8 that no test uses. */
const SUBNETS = { swarm: 231, service: 232 } as const
const TASKS = 6
/** Writes before the idle period, so that the servers have some state that they could rewrite. */
const INITIAL_WRITES = 100
/** Time allowed for the write that follows the idle period to reach the disks. */
const CONTROL_WRITE_MS = 2000
const SNAPSHOT_THRESHOLD = 20_000

/** Counters that raft-ts reports about itself. The other subjects have none. */
interface RaftCounters {
  readonly term: number
  readonly logWrites: number
}

interface Cluster extends AsyncDisposable {
  readonly directory: string
  readonly pids: () => readonly number[]
  /** Performs up to `count` writes, and at least one. */
  readonly write: (count: number) => Promise<void>
  readonly counters: () => Promise<RaftCounters | undefined>
}

const { values: options } = parseArgs({
  options: {
    seconds: { type: 'string', default: '600' },
    settle: { type: 'string', default: '60' },
    of: { type: 'string', default: SUBJECTS.join() },
  },
})
const seconds = Number(options.seconds)
const scratch = mkdtempSync(join(tmpdir(), 'bench-raft-idle-'))
const progress = (text: string): void => void process.stderr.write(`${text}\n`)

async function startSide(name: SideName): Promise<Cluster> {
  const side = await Side.start(name, {
    fsyncMs: 0,
    snapshotThreshold: SNAPSHOT_THRESHOLD,
    countWrites: true,
  })
  const { target, directory } = side
  const write = async (count: number): Promise<void> => {
    await using generator = new Generator()
    const leader = await generator.run<number>({ type: 'leader', target })
    const failures = await generator.run<number>({ type: 'fill', target, leader, count })
    if (failures > 0) throw new Error(`${name}: ${failures} writes failed`)
  }
  const counters = async (): Promise<RaftCounters | undefined> => {
    if (name === 'etcd') return undefined
    const statuses = await Promise.all(target.ports.map(fetchCounters))
    const logWrites = statuses.reduce((sum, status) => sum + status.logWrites, 0)
    return { term: Math.max(...statuses.map(({ term }) => term)), logWrites }
  }
  return {
    directory,
    pids: () => side.pids,
    write,
    counters,
    [Symbol.asyncDispose]: () => side[Symbol.asyncDispose](),
  }
}

function fetchCounters(port: number): Promise<RaftCounters> {
  const client = new KvClient(port)
  return new Promise((resolve, reject) => {
    client.status(({ content }) => {
      client.close()
      if (content === undefined) reject(new Error('a server did not respond to the status request'))
      else resolve(JSON.parse(content.toString()) as RaftCounters)
    })
  })
}

async function startSwarm(subject: 'swarm' | 'service'): Promise<Cluster> {
  const swarm = new TestSwarm(3, SUBNETS[subject])
  try {
    await swarm.start()
    await swarm.form(3)
    const first = swarm.node(0)
    if (subject === 'service') {
      for (const daemon of swarm.daemons) await swarm.loadImage(daemon)
      await skeinOk(first, 'service', 'create', '--detach', '--replicas', String(TASKS), IMAGE)
      await swarm.untilRunning(first, TASKS)
    }
  } catch (error) {
    await swarm[Symbol.asyncDispose]()
    throw error
  }
  return {
    directory: swarm.directory,
    pids: () => findProcesses(swarm.directory).map(({ pid }) => pid),
    write: async () => {
      const args = ['node', 'update', '--label-add', `written=${Date.now()}`]
      const nodeId = await skeinOk(swarm.node(0), 'node', 'ls', '--quiet')
      await skeinOk(swarm.node(0), ...args, nodeId.split('\n')[0] ?? '')
    },
    counters: () => Promise.resolve(undefined),
    [Symbol.asyncDispose]: () => swarm[Symbol.asyncDispose](),
  }
}

function start(subject: Subject): Promise<Cluster> {
  return subject === 'swarm' || subject === 'service' ? startSwarm(subject) : startSide(subject)
}

interface Row extends FileWrites {
  /**
   * File-changing system calls seen after one deliberate write, as a check that monitoring works.
   */
  readonly proofCalls: number
  readonly subject: Subject
  readonly seconds: number
  readonly logWrites: number | undefined
  readonly elections: number | undefined
}

async function watch(subject: Subject): Promise<Row> {
  await using cluster = await start(subject)
  await cluster.write(INITIAL_WRITES)
  await sleep(Number(options.settle) * 1000)
  const { directory } = cluster
  const output = join(scratch, `${subject}.strace`)
  const before = await cluster.counters()
  const files = await FileWatch.begin(cluster.pids(), { directory, output })
  progress(`${subject}: watching for ${seconds} s`)
  await sleep(seconds * 1000)
  const writes = await files.end()
  const after = await cluster.counters()
  const control = await FileWatch.begin(cluster.pids(), { directory, output })
  await cluster.write(1)
  await sleep(CONTROL_WRITE_MS)
  const proofCalls = (await control.end()).calls
  const row = {
    subject,
    seconds,
    logWrites: difference(after?.logWrites, before?.logWrites),
    elections: difference(after?.term, before?.term),
    ...writes,
    proofCalls,
  }
  process.stdout.write(`${JSON.stringify(row)}\n`)
  return row
}

function difference(after: number | undefined, before: number | undefined): number | undefined {
  return after === undefined || before === undefined ? undefined : after - before
}

const formatCell = (value: number | undefined): string =>
  value === undefined ? '–' : String(value)
const subjects = SUBJECTS.filter((subject) => options.of.split(',').includes(subject))
const rows = await Promise.all(subjects.map(watch))
const heading = ['', 'Seconds', 'Log writes (raft-ts metric)', 'Elections']
heading.push('File changes', 'Syncs', 'Bytes written', 'File changes after one write')
const cells = rows.map((row) => [
  row.subject,
  String(row.seconds),
  formatCell(row.logWrites),
  formatCell(row.elections),
  ...[row.calls, row.syncs, row.diskBytes, row.proofCalls].map(String),
])
process.stdout.write(`\n${markdownTable([heading, ...cells])}\n`)
rmSync(scratch, { recursive: true })
