/**
 * `node cluster-tests/runner/suite.ts CONFIG`: one run of ava, as `npm test` makes it. A file listed in
 * `retried-files.ts` runs once more, alone, if one of its tests failed. Anything else counts at once:
 * a failure in another file, a crash, an unhandled rejection, a timeout of the whole run.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { stripVTControlCharacters } from 'node:util'
import { HELP, endWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { failuresIn } from './extended.ts'
import { filesOf, passesAlone, settingsOf } from './test-files.ts'

const USAGE = `Usage: node cluster-tests/runner/suite.ts CONFIG

Runs the tests of an ava configuration. A file listed in cluster-tests/runner/retried-files.ts
runs once more, alone, if one of its tests failed. Ends with 0 when all passed in the end.

  -h, --help  this text
`

/** Lines of ava's summary that tell of more than failed tests. */
const OTHER_TROUBLE = /^ *\d+ (?:uncaught|unhandled|hooks? failed|tests? remained pending)/m
/** ava begins a title with the path of its file, from the folder that all files share. */
const FAILED_TEST = /^. \[fail\]: (.* ›) /

/** The files that a failure's title may belong to. */
function filesBehind(failure: string, files: readonly string[]): string[] {
  const title = FAILED_TEST.exec(failure)?.[1] ?? ''
  return files.filter((file) => {
    const parts = file.replace(/\.test\.\w+$/, '').split('/')
    return parts.some((_, from) => title.startsWith(`${parts.slice(from).join(' › ')} ›`))
  })
}

/** Files with their first failure; undefined when more went wrong than tests of known files. */
function failedFiles(output: string, files: readonly string[]): Map<string, string> | undefined {
  const failed = new Map<string, string>()
  for (const failure of failuresIn(output)) {
    const behind = filesBehind(failure, files)
    if (behind.length === 0) return undefined
    for (const file of behind) failed.set(file, failed.get(file) ?? failure)
  }
  return failed.size === 0 || OTHER_TROUBLE.test(output) ? undefined : failed
}

async function passes(config: string): Promise<boolean> {
  const words = ['ava', '--config', config, ...(process.stdout.isTTY ? ['--color'] : [])]
  const child = spawn('npx', words, { stdio: ['ignore', 'pipe', 'inherit'] })
  const pieces: Buffer[] = []
  child.stdout.on('data', (piece: Buffer) => pieces.push(piece)).pipe(process.stdout)
  const [code] = (await once(child, 'close')) as [number | null]
  if (code === 0) return true
  const output = stripVTControlCharacters(Buffer.concat(pieces).toString())
  const failed = failedFiles(output, filesOf(await settingsOf(config)))
  return failed !== undefined && passesAlone(config, failed, [])
}

const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const [config] = positionals
if (config === undefined || positionals.length > 1) endWithUsage(USAGE, 'name one configuration')
process.exitCode = Number(!(await passes(config)))
