/** Runs `bench/footprint.ts` on daemons with and without the dashboard, in alternating order. */
import { execFile, execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT } from '../../scripts/daemon-process.ts'
import { progress } from '../session.ts'
import { formatRange, summarise } from '../statistics.ts'
import { buildBundle } from './bundle.ts'

const FIGURES = [
  'RSS, 0 tasks (MiB)',
  'Anonymous memory, 0 tasks (MiB)',
  'CPU, 0 tasks (ms/s)',
  'Anonymous memory, 1 tasks (MiB)',
  'CPU, 1 tasks (ms/s)',
  'Restart, until nodes are listed (s)',
]

interface Options {
  readonly baseline: string
  readonly rounds: number
  readonly seconds: number
}

interface Variant {
  readonly name: string
  readonly root: string
  readonly env?: Readonly<Record<string, string>>
}

interface Measurement {
  readonly what: string
  readonly value?: number
}

export async function measureIdleDaemon(options: Options): Promise<string[][]> {
  using baseline = mkdtempDisposableSync(join(tmpdir(), 'skein-baseline-'))
  extractCommit(options.baseline, baseline.path)
  buildBundle()
  const variants: readonly Variant[] = [
    { name: options.baseline, root: baseline.path },
    { name: 'This checkout', root: ROOT },
    // Each daemon has a network namespace of its own, so the port is free.
    { name: 'With --ui-addr, unused', root: ROOT, env: { SKEIN_UI_ADDR: '127.0.0.1:8443' } },
  ]
  progress('filling the compile caches')
  for (const variant of variants) await runFootprint(variant, 1)
  const results = new Map(variants.map((variant) => [variant, [] as Measurement[]]))
  for (let round = 1; round <= options.rounds; round += 1) {
    for (const variant of round % 2 === 1 ? variants : variants.toReversed()) {
      progress(`round ${round}: ${variant.name}`)
      results.get(variant)?.push(...(await runFootprint(variant, options.seconds)))
    }
  }
  const rows = FIGURES.map((figure) => {
    const cells = [...results.values()].map((measurements) => {
      const values = measurements.flatMap(({ what, value }) =>
        what === figure ? (value ?? []) : [],
      )
      return formatRange(summarise(values), 1, '')
    })
    return [figure.replace('1 tasks', '1 task'), ...cells]
  })
  return [['An idle manager', ...variants.map(({ name }) => name)], ...rows]
}

/** The copy shares this checkout's Node and packages, so that only Skein's own code differs. */
function extractCommit(commit: string, directory: string): void {
  const input = execFileSync('git', ['-C', ROOT, 'archive', commit], { maxBuffer: 1024 ** 3 })
  execFileSync('tar', ['-x', '-C', directory], { input })
  symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'))
}

async function runFootprint({ root, env }: Variant, seconds: number): Promise<Measurement[]> {
  const args = [
    ...[join(ROOT, 'bench/footprint.ts'), '--peers', 'skein', '--program', join(root, 'skein')],
    ...['--rounds', '1', '--tasks', '1', '--rest', String(seconds)],
  ]
  const options = { cwd: ROOT, env: { ...process.env, ...env } }
  const { stdout } = await promisify(execFile)(process.execPath, args, options)
  const lines = stdout.split('\n').filter((line) => line.startsWith('{'))
  return lines.map((line) => JSON.parse(line) as Measurement)
}
