/**
 * How long `skein` takes to start, by the ways to install it: a short command, a daemon on an empty
 * directory, and the same daemon again. Processor time says more than the clock on a busy machine.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { Daemon, run } from '../scripts/daemon-process.ts'
import { HELP, endWithUsage, parseCommandLine } from '../scripts/usage.ts'
import { cpuSecondsOf } from './process-table.ts'
import { markdownTable, rangeText, summarise } from './statistics.ts'

const USAGE = `Usage: node bench/starts.ts [--rounds N] PROGRAM...

Times the start of each PROGRAM: ./skein, an executable, the command of an installed package.

  --rounds N   default: 5
  -h, --help   this text
`

/** Seconds by what was measured. */
type Times = Map<string, number[]>

async function measure(program: string, round: number, times: Times): Promise<void> {
  const add = (what: string, seconds: number): void => {
    times.set(what, [...(times.get(what) ?? []), seconds])
  }
  const directory = mkdtempSync(join(tmpdir(), 'skein-starts-'))
  // Compiled code is kept there: the first command of all finds none.
  const env = { XDG_CACHE_HOME: join(directory, 'cache'), MALLOC_ARENA_MAX: '2' }
  const listenAddress = `127.62.0.${round + 1}:2377`
  const command = { command: [program], flags: [] }
  const daemon = new Daemon({ name: 'n', directory, listenAddress, env, program: command })
  try {
    for (const time of ['first', 'again']) {
      let began = performance.now()
      const { code, stderr } = await run(program, ['--version'], { env })
      if (code !== 0) throw new Error(`${program} --version: ${stderr}`)
      add(`--version, ${time}, s`, (performance.now() - began) / 1_000)
      began = performance.now()
      await daemon.start()
      add(`daemon, ${time}, s`, (performance.now() - began) / 1_000)
      add(`daemon, ${time}, processor s`, cpuSecondsOf(daemon.pid) ?? 0)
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
if (positionals.length === 0) endWithUsage(USAGE, 'a program is needed')
const results = new Map(positionals.map((program) => [program, new Map() as Times]))
for (let round = 0; round < Number(values.rounds); round += 1) {
  for (const [program, times] of results) await measure(resolve(program), round, times)
}
const rows = [...([...results.values()][0]?.keys() ?? [])].map((what) => [
  what,
  ...[...results.values()].map((times) => rangeText(summarise(times.get(what) ?? []), 1, '')),
])
process.stdout.write(`${markdownTable([['', ...positionals], ...rows])}\n`)
