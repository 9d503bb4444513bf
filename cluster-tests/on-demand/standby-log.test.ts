/** A pair's routine copies, and the Raft log. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { fetchMetrics } from '../harness/metrics.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const COPIES = 5
const missing = firstMissing('root', 'mounts', 'busybox')
const oldRelease = earlierRelease('0.4.0')

function run(daemon: Daemon, command: string): Promise<string> {
  return skeinOk(daemon, ...command.split(' '))
}

function fileOn({ dataDirectory }: Daemon): string {
  return join(dataDirectory, 'volumes/db/rows')
}

/** Makes `n1` the manager and the primary, and `n2` its standby. */
async function createPair(swarm: TestSwarm): Promise<void> {
  const manager = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  for (const name of ['n1', 'n2'])
    await run(manager, `node update --label-add skein.site=shop ${name}`)
  await run(manager, 'node update --availability pause n2')
  const labels = '--label skein.standby=1m --label skein.standby.copy-interval=1s'
  const flags = `--name db --stop-grace-period 0s ${labels} --mount src=db,dst=/data`
  await run(manager, `service create ${flags} ${IMAGE}`)
  await run(manager, 'node update --availability active n2')
}

/** Changes the primary's volume, and waits until the standby has the change. */
async function copyChange(swarm: TestSwarm): Promise<string> {
  const rows = crypto.randomUUID()
  writeFileSync(fileOn(swarm.node(0)), rows)
  await until('a copy', () => Promise.resolve(readFileSync(fileOn(swarm.node(1)), 'utf8') === rows))
  return rows
}

async function lastIndex(swarm: TestSwarm): Promise<number> {
  const metrics = await fetchMetrics(swarm.node(0))
  return Number(/^skein_raft_last_index\S* (\d+)/m.exec(metrics.toString())?.[1])
}

async function entriesOfCopies(swarm: TestSwarm): Promise<number> {
  const before = await lastIndex(swarm)
  for (let count = 0; count < COPIES; count += 1) await copyChange(swarm)
  return (await lastIndex(swarm)) - before
}

/** The first copies are logged, as is whatever else a new swarm does. */
function untilCopiesAreUnlogged(swarm: TestSwarm): Promise<boolean> {
  return until(`${COPIES} copies without a log entry`, async () => {
    const entries = await entriesOfCopies(swarm)
    if (entries !== 0) throw new Error(`they added ${entries}`)
    return true
  })
}

testUnless(missing)('routine copies add no log entries, and the data can still move', async (t) => {
  await using swarm = new TestSwarm(2, 215)
  const manager = swarm.node(0)
  await createPair(swarm)
  await untilCopiesAreUnlogged(swarm)

  const sinceMs = Date.now()
  const rows = await copyChange(swarm)
  await until('the time of the last copy', async () => {
    const list = 'volume ls --all-nodes --filter node=n2 --format {{.TakenAt}}'
    return Date.parse((await run(manager, list)).trim()) >= sinceMs
  })
  t.regex(await run(manager, 'status'), /standby on n2: .*data \w+ old/)

  const removals = '--label-rm skein.standby --label-rm skein.standby.copy-interval'
  await run(manager, `service update ${removals} --label-add skein.volumes=move db`)
  await run(manager, 'node update --availability drain n1')
  await until('the move', () => Promise.resolve(swarm.containerPids([swarm.node(1)]).length === 1))
  t.is(readFileSync(fileOn(swarm.node(1)), 'utf8'), rows)
  await until('a green status', () => run(manager, 'status --check'))
})

for (const [role, subnet] of [
  ['primary', 216],
  ['standby', 218],
] as const) {
  const title = `copies are logged until a ${role} of release 0.4.0 is upgraded`
  testUnless('need' in oldRelease ? oldRelease : missing)(title, async (t) => {
    if ('need' in oldRelease) return
    // The old release creates the swarm, so that the swarm has a format that it can read.
    await using swarm = new TestSwarm(2, subnet, [{ program: oldRelease }, { program: oldRelease }])
    const [old, current] = role === 'primary' ? [0, 1] : [1, 0]
    await createPair(swarm)
    await copyChange(swarm)
    await swarm.node(current).upgrade()
    await copyChange(swarm)
    t.true((await entriesOfCopies(swarm)) >= COPIES)

    await swarm.node(old).upgrade()
    await untilCopiesAreUnlogged(swarm)
  })
}
