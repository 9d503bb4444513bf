/** Copies and backs up a volume of 500,000 files. `SKEIN_TEST_FILES` sets another number. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SKEIN, api, run, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { scrape } from '../harness/metrics.ts'
import { writeSmallFiles } from '../harness/small-files.ts'
import { VolumeSwarm } from '../harness/volume-swarm.ts'

const FILES = Number(process.env['SKEIN_TEST_FILES'] ?? 500_000)
const MIB = 2 ** 20
/** A copy holds a packed list of the files in memory, but not their content. */
const MEMORY_BYTES_MAX = 300 * MIB + FILES * 400
const TIMEOUT_MS = 25 * 60_000
const PING_INTERVAL_MS = 20

function peakBytes({ pid }: Daemon): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1]) * 1024
}

/** Returns the longest wait for an answer, which is at least as long as the event loop stalled. */
async function longestPingMs({ socket }: Daemon, signal: AbortSignal): Promise<number> {
  let longestMs = 0
  while (!signal.aborted) {
    const startMs = performance.now()
    await api(socket, 'GET', '/version')
    longestMs = Math.max(longestMs, performance.now() - startMs)
    await sleep(PING_INTERVAL_MS)
  }
  return Math.round(longestMs)
}

async function disruptions(daemon: Daemon): Promise<{ term: number; linkChanges: number }> {
  const term = (await scrape(daemon)).value('skein_raft_term')
  return { term, linkChanges: daemon.log().split('peer reachability changed').length - 1 }
}

testRequiring('root', 'mounts')(
  'a volume of many files is copied and backed up without a lost link or an election',
  async (t) => {
    t.timeout(TIMEOUT_MS)
    await using swarm = new VolumeSwarm(242)
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await swarm.createService('db', 'n2')
    const { daemons, directory } = swarm
    const [source = '', copy = ''] = daemons.map((node) => join(node.dataDirectory, 'volumes/db'))
    await writeSmallFiles(source, FILES)
    const before = await Promise.all(daemons.map((daemon) => disruptions(daemon)))
    const tasks = await swarm.runningIds()

    const measure = async (title: string, command: string): Promise<string> => {
      const done = new AbortController()
      const pings = Promise.all(daemons.map((daemon) => longestPingMs(daemon, done.signal)))
      const startMs = performance.now()
      const env = { SKEIN_HOST: `unix://${swarm.node(0).socket}` }
      const args = ['-c', `"$0" ${command}`, SKEIN, directory]
      const { code, stdout, stderr } = await run('sh', args, { env, timeoutMs: TIMEOUT_MS })
      const seconds = Math.round(performance.now() - startMs) / 1000
      done.abort()
      const peakMib = daemons.map((daemon) => Math.round(peakBytes(daemon) / MIB))
      t.log(title, JSON.stringify({ stdout, seconds, peakMib, stallMs: await pings }))
      t.is(code, 0, stderr)
      return stdout
    }
    // The task is paused for the whole backup.
    await measure('backup', 'volume backup db >"$1/db.tar"')
    const copyCommand = 'volume copy --quiet db --from n1 --to n2'
    t.regex(await measure('first copy', copyCommand), /containers paused for \d+ ms/)
    t.regex(await measure('unchanged', copyCommand), /sent 0B/)
    writeFileSync(join(source, '0/0'), 'changed')
    await measure('one file changed', copyCommand)

    t.deepEqual(await Promise.all(daemons.map((daemon) => disruptions(daemon))), before)
    t.deepEqual(await swarm.runningIds(), tasks)
    for (const daemon of daemons) t.true(peakBytes(daemon) < MEMORY_BYTES_MAX)
    t.like(await run('diff', ['-rq', source, copy], { timeoutMs: TIMEOUT_MS }), { code: 0 })
  },
)
