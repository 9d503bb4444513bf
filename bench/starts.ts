/**
 * Compares startup times between installation methods. It times a short command, a daemon with an
 * empty data directory, and a restart of that daemon. On a busy machine, CPU time is more reliable
 * than elapsed time.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { Daemon, run } from '../scripts/daemon-process.ts'
import { HELP, exitWithUsage, parseCommandLine } from '../scripts/usage.ts'
import { readCpuSeconds } from '../cluster-tests/harness/peers/process-table.ts'
import { markdownTable, formatRange, summarise } from './statistics.ts'

const USAGE = `Usage: node bench/starts.ts [--rounds N] PROGRAM...

Time the startup of each PROGRAM: ./skein, a single executable or an installed package's command.

  --rounds N   Number of rounds (default: 5)
  -h, --help   Show this help
`

/** Times in seconds, keyed by label. */
type Times = Map<string, number[]>

async function measure(program: string, round: number, times: Times): Promise<void> {
  const add = (label: string, seconds: number): void => {
    times.set(label, [...(times.get(label) ?? []), seconds])
  }
  const directory = mkdtempSync(join(tmpdir(), 'skein-starts-'))
  // A fresh cache directory makes the first command start with an empty compile cache.
  const env = { XDG_CACHE_HOME: join(directory, 'cache') }
  const listenAddress = `127.62.0.${round + 1}:2377`
  const command = { command: [program], flags: [] }
  const daemon = new Daemon({ name: 'n', directory, listenAddress, env, program: command })
  try {
    for (const phase of ['First', 'Later']) {
      let startMs = performance.now()
      const { code, stderr } = await run(program, ['--version'], { env })
      if (code !== 0) throw new Error(`${program} --version: ${stderr}`)
      add(`${phase} --version, elapsed (s)`, (performance.now() - startMs) / 1_000)
      startMs = performance.now()
      await daemon.start()
      add(`${phase} daemon start, elapsed (s)`, (performance.now() - startMs) / 1_000)
      add(`${phase} daemon start, CPU time (s)`, readCpuSeconds(daemon.pid) ?? 0)
      await daemon.kill('SIGTERM')
    }
  } finally {
    await daemon.kill()
    rmSync(directory, { recursive: true, force: true })
  }
}

const { values, positionals } = parseCommandLine(USAGE, {
  options: { rounds: { type: 'string', default: '5' }, help: HELP },
  allowPositionals: true,
})
if (positionals.length === 0) exitWithUsage(USAGE, 'missing PROGRAM')
const results = new Map(positionals.map((program) => [program, new Map() as Times]))
for (let round = 0; round < Number(values.rounds); round += 1) {
  for (const [program, times] of results) await measure(resolve(program), round, times)
}
const rows = [...([...results.values()][0]?.keys() ?? [])].map((label) => [
  label,
  ...[...results.values()].map((times) => formatRange(summarise(times.get(label) ?? []), 1, '')),
])
process.stdout.write(`${markdownTable([['', ...positionals], ...rows])}\n`)
