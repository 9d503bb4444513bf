/**
 * Runs an ava configuration. If a test fails in a file listed in `retried-files.ts`, that file
 * is retried once on its own. Anything else fails the run without a retry: a failure in an unlisted
 * file, a crash, an unhandled rejection, or a timeout of the whole run.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { stripVTControlCharacters } from 'node:util'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { findFailures } from './extended.ts'
import { listFiles, retryFailures, loadSettings } from './test-files.ts'

const USAGE = `Usage: node cluster-tests/runner/suite.ts CONFIG

Run the tests of an ava configuration.
If a file listed in cluster-tests/runner/retried-files.ts fails, it is retried once on its own.
The exit status is 0 if every file passed, with or without a retry.

  -h, --help  Show this help
`

/** Matches the lines of ava's summary that report a problem other than a failed test. */
const OTHER_PROBLEM = /^ *\d+ (?:uncaught|unhandled|hooks? failed|tests? remained pending)/m
/** ava prefixes each title with its file's path, relative to the folder common to all files. */
const FAILED_TEST = /^. \[fail\]: (.* ›) /

/** Returns the files that a failure could have come from, judging by its title. */
function candidateFiles(failure: string, files: readonly string[]): string[] {
  const title = FAILED_TEST.exec(failure)?.[1] ?? ''
  return files.filter((file) => {
    const parts = file.replace(/\.test\.\w+$/, '').split('/')
    return parts.some((_, from) => title.startsWith(`${parts.slice(from).join(' › ')} ›`))
  })
}

/** Maps each failed file to its first failure. Returns undefined if anything else went wrong. */
function failedFiles(output: string, files: readonly string[]): Map<string, string> | undefined {
  const failed = new Map<string, string>()
  for (const failure of findFailures(output)) {
    const candidates = candidateFiles(failure, files)
    if (candidates.length === 0) return undefined
    for (const file of candidates) failed.set(file, failed.get(file) ?? failure)
  }
  return failed.size === 0 || OTHER_PROBLEM.test(output) ? undefined : failed
}

async function runSuite(config: string): Promise<boolean> {
  const args = ['ava', '--config', config, ...(process.stdout.isTTY ? ['--color'] : [])]
  const child = spawn('npx', args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const chunks: Buffer[] = []
  child.stdout.on('data', (chunk: Buffer) => chunks.push(chunk)).pipe(process.stdout)
  const [code] = (await once(child, 'close')) as [number | null]
  if (code === 0) return true
  const output = stripVTControlCharacters(Buffer.concat(chunks).toString())
  const failed = failedFiles(output, listFiles(await loadSettings(config)))
  return failed !== undefined && retryFailures(config, failed, [])
}

const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const [config] = positionals
if (config === undefined || positionals.length > 1)
  exitWithUsage(USAGE, 'expected exactly one configuration file')
process.exitCode = Number(!(await runSuite(config)))
