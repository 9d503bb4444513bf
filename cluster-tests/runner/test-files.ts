/** Lists, runs and retries the test files of an ava configuration. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync } from 'node:fs'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { findFailures, FLAKY_PREFIX } from './extended.ts'
import { isRetried } from './retried-files.ts'

/** Going through npx would cost almost a second of CPU time for each file. */
const AVA = resolve(import.meta.dirname, '../../node_modules/.bin/ava')

/** The parts of an ava configuration that the runners use. */
interface Settings {
  readonly files: readonly string[]
  readonly serial: boolean
  /** How many files run at once when `serial` is false. The default is 1. */
  readonly concurrency?: number
  readonly sortTestFiles?: (a: string, b: string) => number
}

/**
 * Runs one file, with `prefix` in front of the command, and then prints its output. Returns its
 * first failure, or undefined if it passed.
 */
export async function runFile(
  config: string,
  file: string,
  prefix: readonly string[],
): Promise<string | undefined> {
  const startedAt = performance.now()
  const [program, ...args] = [...prefix, process.execPath, AVA, '--config', config, file]
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const chunks: Buffer[] = []
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk: Buffer) => chunks.push(chunk))
  }
  const [code] = (await once(child, 'close')) as [number | null]
  const seconds = Math.round((performance.now() - startedAt) / 1000)
  const output = Buffer.concat(chunks).toString()
  process.stdout.write(`\n-- ${file}, ${seconds} s\n${output}`)
  return code === 0 ? undefined : (findFailures(output)[0] ?? `exit code ${code}`)
}

export async function loadSettings(config: string): Promise<Settings> {
  const url = pathToFileURL(resolve(config)).href
  const { default: settings } = (await import(url)) as { readonly default: Settings }
  return settings
}

/** Returns the files that a configuration selects, in the order in which they run. */
export function listFiles({ files, sortTestFiles }: Settings): string[] {
  const exclude = files.flatMap((name) => (name.startsWith('!') ? [name.slice(1)] : []))
  const included = files.filter((name) => !name.startsWith('!'))
  return globSync(included, { exclude }).toSorted().toSorted(sortTestFiles)
}

/**
 * Retries each failed file on its own, to distinguish a real failure from an overloaded machine. A
 * file that passes the retry is reported as flaky, with its first failure. If any failed file is
 * not listed in `retried-files.ts`, nothing is retried. Returns whether every file passed.
 */
export async function retryFailures(
  config: string,
  failures: ReadonlyMap<string, string>,
  prefix: readonly string[],
): Promise<boolean> {
  const unlisted = [...failures.keys()].filter((file) => !isRetried(file))
  if (unlisted.length > 0) {
    process.stdout.write(`\nfailed: ${unlisted.join(', ')}\n`)
    return false
  }
  const failed: string[] = []
  const flaky: string[] = []
  for (const [file, failure] of failures) {
    const failedAgain = (await runFile(config, file, prefix)) !== undefined
    if (failedAgain) failed.push(file)
    else flaky.push(`${FLAKY_PREFIX} ${file} passed alone, after: ${failure}\n`)
  }
  process.stdout.write(`\n${flaky.join('')}`)
  process.stdout.write(failed.length === 0 ? 'all passed\n' : `failed: ${failed.join(', ')}\n`)
  return failed.length === 0
}
