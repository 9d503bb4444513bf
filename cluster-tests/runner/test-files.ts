/** The test files of an ava configuration, how one runs alone, and what follows when one failed. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { globSync } from 'node:fs'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { failuresIn, UNSTEADY } from './extended.ts'
import { isRetried } from './retried-files.ts'

/** What is used of a configuration of ava. */
interface Settings {
  readonly files: readonly string[]
  readonly serial: boolean
  /** Files at a time where they need no worlds; absent: one. */
  readonly concurrency?: number
  readonly sortTestFiles?: (one: string, other: string) => number
}

/** Runs one file and then shows what it printed. Returns its first failure, if it failed. */
export async function runFile(
  config: string,
  file: string,
  world: readonly string[],
): Promise<string | undefined> {
  const began = performance.now()
  const [program, ...words] = [...world, 'npx', 'ava', '--config', config, file]
  const child = spawn(program, words, { stdio: ['ignore', 'pipe', 'pipe'] })
  const pieces: Buffer[] = []
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (piece: Buffer) => pieces.push(piece))
  }
  const [code] = (await once(child, 'close')) as [number | null]
  const seconds = Math.round((performance.now() - began) / 1000)
  const output = Buffer.concat(pieces).toString()
  process.stdout.write(`\n-- ${file}, ${seconds} s\n${output}`)
  return code === 0 ? undefined : (failuresIn(output)[0] ?? `exit code ${code}`)
}

/** Reads a configuration of ava. */
export async function settingsOf(config: string): Promise<Settings> {
  const url = pathToFileURL(resolve(config)).href
  const { default: settings } = (await import(url)) as { readonly default: Settings }
  return settings
}

/** The files that a configuration names, in the order in which they run. */
export function filesOf({ files, sortTestFiles }: Settings): string[] {
  const exclude = files.flatMap((name) => (name.startsWith('!') ? [name.slice(1)] : []))
  const included = files.filter((name) => !name.startsWith('!'))
  return globSync(included, { exclude }).toSorted().toSorted(sortTestFiles)
}

/**
 * Runs the files that failed once more, each alone: this tells a fault from a machine that was too
 * busy. What passes then is named as unsteady, with its first failure. If a file that is not listed
 * in `retried-files.ts` failed, the run has failed and nothing runs again. Returns whether all passed.
 */
export async function passesAlone(
  config: string,
  failures: ReadonlyMap<string, string>,
  world: readonly string[],
): Promise<boolean> {
  const unlisted = [...failures.keys()].filter((file) => !isRetried(file))
  if (unlisted.length > 0) {
    process.stdout.write(`\nfailed: ${unlisted.join(', ')}\n`)
    return false
  }
  const failed: string[] = []
  const unsteady: string[] = []
  for (const [file, failure] of failures) {
    const isFault = (await runFile(config, file, world)) !== undefined
    if (isFault) failed.push(file)
    else unsteady.push(`${UNSTEADY} ${file} passed alone, after: ${failure}\n`)
  }
  process.stdout.write(`\n${unsteady.join('')}`)
  process.stdout.write(failed.length === 0 ? 'all passed\n' : `failed: ${failed.join(', ')}\n`)
  return failed.length === 0
}
