/**
 * Runs a job every minute in a swarm of three managers, and kills the leader just before one run
 * and just after the start of another. Each container appends its start time to a file on the host,
 * so the result does not depend on the swarm's own records. The test takes four to six minutes.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { skein, skeinOk } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const MINUTE_MS = 60_000

/** When the leader is killed, relative to each scheduled time. */
const KILL_OFFSETS_MS = [undefined, -300, 30, undefined]

/** When a killed daemon is started again, relative to the scheduled time. */
const RESTART_OFFSET_MS = 25_000

const containerTest = testRequiring('root', 'mounts', 'busybox')

/** The subject of this test is the wall clock, so it waits for times. */
function sleepUntil(wallMs: number): Promise<void> {
  return sleep(Math.max(0, wallMs - Date.now()))
}

containerTest('a job runs exactly once per minute while the leader is killed', async (t) => {
  await using swarm = new TestSwarm(3, 126)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  const record = join(swarm.directory, 'runs')
  writeFileSync(record, '')
  const flags = ['--schedule', '* * * * *', '--mount', `type=bind,src=${record},dst=/runs`]
  const command = [IMAGE, 'sh', '-c', 'date +%s >> /runs']
  // Keep clear of a scheduled time, so that the first one is known.
  if (Date.now() % MINUTE_MS > 45_000) await sleep(MINUTE_MS - (Date.now() % MINUTE_MS))
  await skeinOk(swarm.node(0), 'service', 'create', '--name', 'tick', ...flags, ...command)
  const firstMinute = Math.ceil(Date.now() / MINUTE_MS)

  for (const [index, offsetMs] of KILL_OFFSETS_MS.entries()) {
    const dueMs = (firstMinute + index) * MINUTE_MS
    if (offsetMs === undefined) continue
    await sleepUntil(dueMs - 10_000)
    const leader = await swarm.leader()
    await sleepUntil(dueMs + offsetMs)
    await leader.kill()
    await sleepUntil(dueMs + RESTART_OFFSET_MS)
    await leader.start()
  }
  await sleepUntil((firstMinute + KILL_OFFSETS_MS.length - 1) * MINUTE_MS + RESTART_OFFSET_MS)

  const startsMs = readFileSync(record, 'utf8')
    .trim()
    .split('\n')
    .map((line) => Number(line) * 1000)
  t.log(`seconds after the minute: ${startsMs.map((ms) => (ms % MINUTE_MS) / 1000).join(', ')}`)
  t.log((await skein(swarm.node(0), 'service', 'ps', 'tick')).stderr)
  t.deepEqual(
    startsMs.map((ms) => Math.floor(ms / MINUTE_MS) - firstMinute),
    [...KILL_OFFSETS_MS.keys()],
  )
})
