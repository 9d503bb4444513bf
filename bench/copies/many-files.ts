/**
 * Times the copy of one changed file in a volume of many, against rsync on the same files. The
 * times include the start of each command. Requires root and rsync.
 *
 *   node bench/copies/many-files.ts [--program FILE] [--files 500000] [--rounds 3]
 */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { writeSmallFiles } from '../../cluster-tests/harness/small-files.ts'
import { TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { SKEIN, run, skeinOk } from '../../scripts/daemon-process.ts'
import { progress, record, recordEnvironment } from '../session.ts'
import { formatRange, markdownTable, summarise } from '../statistics.ts'

const SUBNET = 243
const TIMEOUT_MS = 30 * 60_000
/** The timestamps of files that are younger than this prove nothing, so those are read again. */
const SETTLE_MS = 5_500
const CHANGED_FILE = '0/0'

const { values } = parseArgs({
  options: {
    program: { type: 'string', default: SKEIN },
    files: { type: 'string', default: '500000' },
    rounds: { type: 'string', default: '3' },
  },
})
const program = resolve(values.program)

async function timeMs(command: string, ...args: readonly string[]): Promise<number> {
  const startMs = performance.now()
  const { code, stderr } = await run(command, args, { timeoutMs: TIMEOUT_MS })
  if (code !== 0) throw new Error(`${command}: ${stderr}`)
  return Math.round(performance.now() - startMs)
}

async function main(): Promise<void> {
  const settings = { program: { command: [program], flags: [] } }
  await using swarm = new TestSwarm(2, SUBNET, [settings, settings])
  await swarm.start()
  await swarm.form(1)
  await recordEnvironment([])
  const [source = '', destination = ''] = swarm.daemons.map(({ dataDirectory }) =>
    join(dataDirectory, 'volumes', 'files'),
  )
  const host = `--host=unix://${swarm.node(0).socket}`
  const copy = () => timeMs(program, host, 'volume', 'copy', 'files', '--from=n1', '--to=n2')
  const rsync = () => timeMs('rsync', '-aHAX', '--fsync', `${source}/`, `${swarm.directory}/rsync`)
  await skeinOk(swarm.node(0), 'volume', 'create', 'files')
  progress('writing and copying the files')
  await writeSmallFiles(source, Number(values.files))
  await Promise.all([setTimeout(SETTLE_MS), timeMs('cp', '-a', source, `${swarm.directory}/rsync`)])
  record({ firstCopyMs: await copy() })
  const rounds: { skeinMs: number; rsyncMs: number }[] = []
  for (let round = 1; round <= Number(values.rounds); round++) {
    const content = randomBytes(1_000 + round)
    writeFileSync(join(source, CHANGED_FILE), content)
    await timeMs('sync', '-f', source)
    const measurement = { skeinMs: await copy(), rsyncMs: await rsync() }
    if (!readFileSync(join(destination, CHANGED_FILE)).equals(content))
      throw new Error('the copy lacks the change')
    record(measurement)
    rounds.push(measurement)
  }
  const ours = summarise(rounds.map(({ skeinMs }) => skeinMs))
  const theirs = summarise(rounds.map(({ rsyncMs }) => rsyncMs))
  const times = [ours, theirs].map((summary) => formatRange(summary, 1_000, 's'))
  const row = [values.files, ...times, `${(ours.median / theirs.median).toFixed(1)}×`]
  process.stdout.write(`\n${markdownTable([['Files', 'Skein', 'rsync', 'Ratio'], row])}\n`)
}

await main()
