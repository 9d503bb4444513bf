/**
 * Corrupts the log of a killed manager. A torn write is truncated and reported. If acknowledged
 * data may be lost, the node refuses to participate until it is recovered as described in
 * `docs/guides/troubleshooting.md`. Corruption is never ignored silently.
 */
import test from 'ava'
import { SKEIN, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { fetchText } from '../harness/http.ts'
import {
  appendRecord,
  corruptBytes,
  newestLogFile,
  truncateWithin,
} from '../harness/raft-log-files.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'

/** The label value of the last acknowledged write. */
const LAST_LABEL = 'acknowledged'

/** Starts three managers with a service, and kills the last one after an acknowledged write. */
async function startAndKillManager(swarm: TestSwarm, port: number): Promise<Daemon> {
  await swarm.start()
  await swarm.form(3)
  await createWeb(swarm, 3, port)
  const victim = swarm.node(2)
  const id = await nodeIdOf(victim)
  await skeinOk(victim, 'node', 'update', '--label-add', `last=${LAST_LABEL}`, id)
  await victim.kill('SIGKILL')
  return victim
}

async function assertReportsCorruption(
  t: { regex(text: string, pattern: RegExp): void },
  victim: Daemon,
) {
  t.regex(victim.log(), /could not resume the swarm membership/)
  const info = await skeinOk(victim, 'info')
  t.regex(info, /Swarm: error/)
  t.regex(info, /Error: .*corrupt; see docs\/guides\/troubleshooting\.md/)
  const rejected = await skein(victim, 'node', 'ls')
  t.regex(rejected.stderr, /stored data is corrupt/)
}

test.serial(
  'a torn record at the end of the log is truncated and the node catches up',
  async (t) => {
    await using swarm = new TestSwarm(3, 46)
    const victim = await startAndKillManager(swarm, 8046)
    const first = swarm.node(0)
    // Simulate an interrupted write: the header of a 200-byte record and its first five bytes.
    appendRecord(newestLogFile(victim), Buffer.from('a1b2c3d4c80001ffffffffff', 'hex'))
    await skeinOk(first, 'service', 'scale', '--detach', 'web=4')
    await victim.start()
    await swarm.untilReady(first, 3)
    await swarm.untilRunning(victim, 4)
    t.regex(await skeinOk(victim, 'info'), /Swarm: active/)
    await skeinOk(victim, 'service', 'scale', '--detach', 'web=3')
    await swarm.untilRunning(first, 3)
  },
)

test.serial(
  'a node that lost an acknowledged write refuses to participate, but can leave and rejoin (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 46)
    const victim = await startAndKillManager(swarm, 8046)
    const first = swarm.node(0)
    const oldId = (await swarm.nodes(first)).find((node) => node.Status.Addr === victim.host)?.ID
    // Truncate inside the acknowledged write itself. The last record in the log may be only a
    // commit index, and losing that is harmless.
    truncateWithin(newestLogFile(victim), LAST_LABEL)
    await victim.start()
    await assertReportsCorruption(t, victim)

    t.not((await skein(victim, 'swarm', 'leave')).code, 0, 'leaving must require --force')
    await skeinOk(victim, 'swarm', 'leave', '--force')
    t.regex(await skeinOk(victim, 'info'), /Swarm: inactive/)
    t.deepEqual(swarm.containerPids([victim]), [], 'leaving must remove its container')
    await replaceNode(swarm, victim, { id: oldId ?? '', port: 8046 })
    t.pass()
  },
)

test.serial(
  'a node with mid-log corruption refuses to participate, but can rejoin after a purge (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 47)
    const victim = await startAndKillManager(swarm, 8047)
    const first = swarm.node(0)
    const oldId = (await swarm.nodes(first)).find((node) => node.Status.Addr === victim.host)?.ID
    corruptBytes(newestLogFile(victim), 0.5)
    await victim.start()
    await assertReportsCorruption(t, victim)
    await victim.kill('SIGTERM')
    const purged = await run(SKEIN, ['daemon', '--data-dir', victim.dataDirectory, '--purge'])
    t.is(purged.code, 0, purged.stderr)
    t.deepEqual(swarm.containerPids([victim]), [])
    await victim.start()
    await replaceNode(swarm, victim, { id: oldId ?? '', port: 8047 })
    t.pass()
  },
)

test.serial(
  'a single manager with a corrupt log refuses to participate but keeps its containers running',
  async (t) => {
    await using swarm = new TestSwarm(1, 48)
    await swarm.start()
    await swarm.form(1)
    const daemon = swarm.node(0)
    const before = pids(await createWeb(swarm, 2, 8048))
    await daemon.kill('SIGKILL')
    corruptBytes(newestLogFile(daemon), 0.5)
    await daemon.start()
    await assertReportsCorruption(t, daemon)
    for (const pid of before)
      t.notThrows(() => process.kill(pid, 0), 'the container must keep running')
  },
)

/** The corrupted node's old ID and its service's published port. */
interface OldNode {
  readonly id: string
  readonly port: number
}

/**
 * Follows docs/guides/troubleshooting.md: removes the old node ID, rejoins under a new one, and
 * checks that the node gets tasks.
 */
async function replaceNode(swarm: TestSwarm, victim: Daemon, old: OldNode): Promise<void> {
  const { id: oldId, port } = old
  const first = swarm.node(0)
  await skeinOk(first, 'node', 'demote', oldId)
  await until('the old node to be removed', async () => {
    return (await skein(first, 'node', 'rm', '--force', oldId)).code === 0
  })
  await swarm.join(victim, 'manager')
  await swarm.untilReady(first, 3)
  await skeinOk(first, 'service', 'scale', '--detach', 'web=6')
  const tasks = await swarm.untilRunning(first, 6)
  const newId = await nodeIdOf(victim)
  if (newId === oldId) throw new Error('the node rejoined with its old ID')
  await until('a task on the new node', async () => {
    return Promise.resolve(tasks.some((task) => task.NodeID === newId))
  })
  await until('six containers', async () => Promise.resolve(swarm.containerPids().length === 6))
  await until('a response', () => fetchText(victim.host, port))
}
