/**
 * Times copies, backups and restores of a volume of small files, against rsync and tar on the same
 * files. The times include the start of each command. Requires root, rsync and GNU tar.
 *
 *   node bench/volumes.ts [--program FILE] [--files 20000] [--rounds 3] [--parts copy,backup]
 */
import { mkdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { writeSmallFiles } from '../cluster-tests/harness/small-files.ts'
import { TestSwarm } from '../cluster-tests/harness/swarm.ts'
import { SKEIN, run } from '../scripts/daemon-process.ts'
import { progress, record, recordEnvironment } from './session.ts'
import { formatRange, markdownTable, summarise } from './statistics.ts'

const SUBNET = 241
const TIMEOUT_MS = 30 * 60_000

/** Two shell commands that do the same work, in a directory of their own. */
interface Comparison {
  readonly what: string
  readonly skein: string
  readonly peer: string
}

const COPY = '"$SKEIN" volume copy "$VOLUME" --from n1 --to n2'
const RSYNC = 'rsync -aHAX "$FILES/" copy'
const PARTS: Readonly<Record<string, readonly Comparison[]>> = {
  copy: [
    { what: 'First copy', skein: COPY, peer: `${RSYNC} && sync -f copy` },
    { what: 'Unchanged copy', skein: COPY, peer: RSYNC },
  ],
  backup: [
    {
      what: 'Backup',
      skein: '"$SKEIN" volume backup "$VOLUME" >skein.tar',
      peer: 'tar --acls --xattrs -C "$FILES" -cf peer.tar .',
    },
    {
      what: 'Restore',
      skein: '"$SKEIN" volume restore "$VOLUME-restored" <skein.tar',
      peer: 'tar --acls --xattrs -C out -xf peer.tar && sync -f out',
    },
  ],
}

interface Measurement {
  readonly what: string
  readonly skeinMs: number
  readonly peerMs: number
}

const { values } = parseArgs({
  options: {
    program: { type: 'string', default: SKEIN },
    files: { type: 'string', default: '20000' },
    rounds: { type: 'string', default: '3' },
    parts: { type: 'string', default: Object.keys(PARTS).join(',') },
  },
})
const program = resolve(values.program)
const comparisons = values.parts.split(',').flatMap((name) => {
  const part = PARTS[name]
  if (part === undefined) throw new Error(`part must be copy or backup, got "${name}"`)
  return part
})

/** Each round has a new volume. Nothing is deleted, because that would slow down the next round. */
async function measure(swarm: TestSwarm, volume: string): Promise<Measurement[]> {
  const { socket, dataDirectory } = swarm.node(0)
  const [files, work] = [join(dataDirectory, 'volumes', volume), join(swarm.directory, volume)]
  const env = { SKEIN: program, SKEIN_HOST: `unix://${socket}`, VOLUME: volume, FILES: files }
  const timeMs = async (script: string): Promise<number> => {
    await run('sync', ['-f', work], { timeoutMs: TIMEOUT_MS })
    const startMs = performance.now()
    const args = ['-c', `cd "$0" && ${script}`, work]
    const { code, stderr } = await run('sh', args, { env, timeoutMs: TIMEOUT_MS })
    if (code !== 0) throw new Error(`${script}: ${stderr}`)
    return Math.round(performance.now() - startMs)
  }
  mkdirSync(join(work, 'out'), { recursive: true })
  await timeMs('"$SKEIN" volume create "$VOLUME"')
  await writeSmallFiles(files, Number(values.files))
  const measurements: Measurement[] = []
  for (const { what, skein, peer } of comparisons) {
    const measurement = { what, skeinMs: await timeMs(skein), peerMs: await timeMs(peer) }
    record(measurement)
    measurements.push(measurement)
  }
  return measurements
}

function report(measurements: readonly Measurement[]): string {
  const rows = [...Map.groupBy(measurements, ({ what }) => what)].map(([what, group]) => {
    const ours = summarise(group.map(({ skeinMs }) => skeinMs))
    const theirs = summarise(group.map(({ peerMs }) => peerMs))
    const times = [ours, theirs].map((summary) => formatRange(summary, 1_000, 's'))
    return [what, ...times, `${(ours.median / theirs.median).toFixed(2)}×`]
  })
  return markdownTable([['', 'skein: median (min–max)', 'rsync or tar', 'ratio'], ...rows])
}

async function main(): Promise<void> {
  const settings = { program: { command: [program], flags: [] } }
  await using swarm = new TestSwarm(2, SUBNET, [settings, settings])
  await swarm.start()
  await swarm.form(1)
  await recordEnvironment([])
  const measurements: Measurement[] = []
  for (let round = 1; round <= Number(values.rounds); round++) {
    progress(`round ${round}`)
    measurements.push(...(await measure(swarm, `v${round}`)))
  }
  process.stdout.write(`\n${report(measurements)}\n`)
}

await main()
