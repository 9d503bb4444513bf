/**
 * Runs the test files of an ava configuration several at a time. Their daemons use fixed addresses
 * and ports, so each file gets its own namespaces. The tests spend most of their time waiting, so
 * this takes less than half as long as a serial run. If the user cannot create namespaces, the
 * files run one at a time. A configuration with `serial: false` does not need namespaces.
 */
import { spawnSync } from 'node:child_process'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { SANDBOX } from '../harness/sandbox.ts'
import { listFiles, retryFailures, runFile, loadSettings } from './test-files.ts'

/** Number of isolated files that run concurrently. It is tuned for a machine with two cores. */
const CONCURRENCY = 3
const USAGE = `Usage: node cluster-tests/runner/parallel.ts CONFIG

Run the test files of an ava configuration, up to ${CONCURRENCY} at a time when run as root.
If a file listed in cluster-tests/runner/retried-files.ts fails, it is retried once on its own.
The exit status is 0 if every file passed, with or without a retry.

  -h, --help  Show this help
`

/** Returns the command prefix that creates new namespaces, or undefined if that fails here. */
function isolationPrefix(): readonly string[] | undefined {
  const [program, ...args] = SANDBOX
  return spawnSync(program, [...args, 'true']).status === 0 ? SANDBOX : undefined
}

async function main(): Promise<void> {
  const { positionals } = parseCommandLine(USAGE, {
    options: { help: HELP },
    allowPositionals: true,
  })
  const [config] = positionals
  if (config === undefined || positionals.length > 1)
    exitWithUsage(USAGE, 'expected exactly one configuration file')
  const settings = await loadSettings(config)
  const prefix = settings.serial ? isolationPrefix() : []
  const queue = listFiles(settings)
  const failures = new Map<string, string>()
  const worker = async (): Promise<void> => {
    for (let file = queue.shift(); file !== undefined; file = queue.shift()) {
      const failure = await runFile(config, file, prefix ?? [])
      if (failure !== undefined) failures.set(file, failure)
    }
  }
  const workers = settings.serial ? CONCURRENCY : (settings.concurrency ?? 1)
  await Promise.all(Array.from({ length: prefix === undefined ? 1 : workers }, worker))
  process.exitCode = Number(!(await retryFailures(config, failures, prefix ?? [])))
}

await main()
