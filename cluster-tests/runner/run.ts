/** Runs one of the sets in `file-sets.ts`. */
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { FILE_SETS } from './file-sets.ts'
import { RETRIED_FILES } from './retried-files.ts'
import { runFiles } from './test-files.ts'

const USAGE = `Usage: node cluster-tests/runner/run.ts SET [FILE...]

Run a set of test files, or only the given files with that set's settings.
If a file listed in cluster-tests/runner/retried-files.ts fails, it is retried once on its own.
The exit status is 0 if every file passed, with or without a retry.

Sets: ${Object.keys(FILE_SETS).join(', ')}

  -h, --help  Show this help
`

const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const [name = '', ...given] = positionals
const set =
  new Map(Object.entries(FILE_SETS)).get(name) ??
  exitWithUsage(USAGE, name === '' ? 'expected the name of a set' : `unknown set: ${name}`)
const files = given.length > 0 ? given : set.files()
const isPassed = await runFiles({ ...set, files: () => files }, (file) => file in RETRIED_FILES)
process.exitCode = Number(!isPassed)
