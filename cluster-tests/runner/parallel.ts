/**
 * `node cluster-tests/runner/parallel.ts CONFIG`: runs the test files of an ava configuration, some
 * at a time, each in a world of its own, since their daemons and ports have fixed addresses. They
 * wait more than they compute, so this takes less than half of the time. Who may make no such
 * worlds runs one after the other. Files that ava may run beside each other (`serial: false`) need
 * no worlds.
 */
import { spawnSync } from 'node:child_process'
import { HELP, endWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { OWN_WORLD } from '../harness/own-world.ts'
import { filesOf, passesAlone, runFile, settingsOf } from './test-files.ts'

/** Files with worlds of their own that run at a time on two processors. */
const AT_ONCE = 3
const USAGE = `Usage: node cluster-tests/runner/parallel.ts CONFIG

Runs the test files of an ava configuration, as root up to ${AT_ONCE} at a time.
A file listed in cluster-tests/runner/retried-files.ts runs once more, alone, if it fails.
Ends with 0 when all passed in the end.

  -h, --help  this text
`

/** Words before a command that give it a world; undefined where none can be made. */
function ownWorld(): readonly string[] | undefined {
  const [program, ...words] = OWN_WORLD
  return spawnSync(program, [...words, 'true']).status === 0 ? OWN_WORLD : undefined
}

async function main(): Promise<void> {
  const { positionals } = parseCommandLine(USAGE, {
    options: { help: HELP },
    allowPositionals: true,
  })
  const [config] = positionals
  if (config === undefined || positionals.length > 1) endWithUsage(USAGE, 'name one configuration')
  const settings = await settingsOf(config)
  const world = settings.serial ? ownWorld() : []
  const left = filesOf(settings)
  const failures = new Map<string, string>()
  const lane = async (): Promise<void> => {
    for (let file = left.shift(); file !== undefined; file = left.shift()) {
      const failure = await runFile(config, file, world ?? [])
      if (failure !== undefined) failures.set(file, failure)
    }
  }
  const lanes = settings.serial ? AT_ONCE : (settings.concurrency ?? 1)
  await Promise.all(Array.from({ length: world === undefined ? 1 : lanes }, lane))
  process.exitCode = Number(!(await passesAlone(config, failures, world ?? [])))
}

await main()
