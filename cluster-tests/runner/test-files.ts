/** Runs a set of test files with ava, and retries the few that may be retried. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { SANDBOX } from '../harness/sandbox.ts'
import { Downloads } from './downloads.ts'
import { FLAKY_PREFIX, findFailures } from './failure-lines.ts'

/** Going through npx would cost almost a second of CPU time for each file. */
const AVA = resolve(import.meta.dirname, '../../node_modules/.bin/ava')

export interface FileSet {
  /** Returns the files in the order in which they start. */
  readonly files: () => readonly string[]
  readonly avaArguments: readonly string[]
  /** Returns more arguments for a file that has its own run of ava. */
  readonly fileArguments?: (file: string) => readonly string[]
  /**
   * With `none`, the files share one run of ava, and with `process`, each has its own. `sandbox`
   * adds namespaces, for daemons with fixed addresses. A user who cannot create namespaces runs
   * those files one at a time instead.
   */
  readonly isolation: 'none' | 'process' | 'sandbox'
  /** The number of concurrent runs of ava. */
  readonly concurrency: number
  /** If set, the files that have not started after this time are left out. */
  readonly startWindowMs?: number
}

/** The files of one run of ava. */
type Batch = readonly string[]

interface Runner {
  readonly command: (batch: Batch) => readonly string[]
  /** Set if the files have no network. */
  readonly downloads?: Downloads
  readonly concurrency: number
}

/**
 * Runs the files and prints their output. A failed file for which `isRetried` holds runs once more,
 * alone, unless another file has already failed the run. Returns whether every file passed.
 */
export async function runFiles(
  set: FileSet,
  isRetried: (file: string) => boolean,
): Promise<boolean> {
  const runner = createRunner(set)
  const failures = await runBatches(runner, toBatches(set, isRetried), set.startWindowMs)
  const flaky: string[] = []
  const mayRetry = [...failures.keys()].flat().every(isRetried)
  for (const [batch, failure] of mayRetry ? [...failures] : []) {
    if ((await runBatch({ ...runner, concurrency: 1 }, batch)) !== undefined) continue
    failures.delete(batch)
    flaky.push(`${FLAKY_PREFIX} ${describe(batch)} passed alone, after: ${failure}\n`)
  }
  const failed = [...failures.keys()].map(describe).join(', ')
  process.stdout.write(`\n${flaky.join('')}${failed === '' ? 'all passed' : `failed: ${failed}`}\n`)
  return failures.size === 0
}

function createRunner(set: FileSet): Runner {
  const colour = process.stdout.isTTY ? ['--color'] : []
  const ava = (batch: Batch): string[] => [
    ...[process.execPath, AVA, ...colour, ...set.avaArguments],
    ...batch.flatMap((file) => [file, ...(set.fileArguments?.(file) ?? [])]),
  ]
  if (set.isolation !== 'sandbox') return { command: ava, concurrency: set.concurrency }
  const [program, ...args] = SANDBOX
  if (spawnSync(program, [...args, 'true']).status !== 0) return { command: ava, concurrency: 1 }
  const command = (batch: Batch): string[] => [...SANDBOX, ...ava(batch)]
  return { command, downloads: new Downloads(), concurrency: set.concurrency }
}

/** A file that may be retried never shares a run, so its retry cannot hide another failure. */
function toBatches(set: FileSet, isRetried: (file: string) => boolean): Batch[] {
  const isAlone = (file: string): boolean => set.isolation !== 'none' || isRetried(file)
  const { alone = [], shared } = Object.groupBy(set.files(), (file) =>
    isAlone(file) ? 'alone' : 'shared',
  )
  return [...(shared === undefined ? [] : [shared]), ...alone.map((file) => [file])]
}

const describe = (batch: Batch): string =>
  batch.length === 1 ? batch.join('') : `a run of ${batch.length} files`

/** Returns the first failure of each batch that failed. */
async function runBatches(
  runner: Runner,
  queue: Batch[],
  startWindowMs = Infinity,
): Promise<Map<Batch, string>> {
  const failures = new Map<Batch, string>()
  const deadline = performance.now() + startWindowMs
  const next = (): Batch | undefined => (performance.now() < deadline ? queue.shift() : undefined)
  const worker = async (): Promise<void> => {
    for (let batch = next(); batch !== undefined; batch = next()) {
      const failure = await runBatch(runner, batch)
      if (failure !== undefined) failures.set(batch, failure)
    }
  }
  await Promise.all(Array.from({ length: runner.concurrency }, worker))
  if (queue.length > 0) process.stdout.write(`\n${queue.length} files are left for other runs\n`)
  return failures
}

/** Returns the first failure, or undefined. Concurrent runs print their output when they end. */
async function runBatch(runner: Runner, batch: Batch): Promise<string | undefined> {
  for (const file of batch) await runner.downloads?.fetchFor(file)
  const [program = '', ...args] = runner.command(batch)
  const startedAt = performance.now()
  const isLive = runner.concurrency === 1
  if (isLive) process.stdout.write(`\n-- ${describe(batch)}\n`)
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const chunks: Buffer[] = []
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk: Buffer) => chunks.push(chunk))
    if (isLive) stream.pipe(process.stdout, { end: false })
  }
  const [code] = (await once(child, 'close')) as [number | null]
  const seconds = Math.round((performance.now() - startedAt) / 1000)
  const output = Buffer.concat(chunks).toString()
  process.stdout.write(`\n-- ${describe(batch)}, ${seconds} s\n${isLive ? '' : output}`)
  return code === 0 ? undefined : (findFailures(output)[0] ?? `exit code ${code}`)
}
