/** Records a release's answers to the scenario in `testdata/`. */
import { copyFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { HELP, exitWithUsage, parseCommandLine } from '../../../scripts/usage.ts'
import {
  RELEASE_COMMITS,
  earlierRelease,
  releaseDirectory,
  type Release,
} from '../../harness/releases.ts'
import { normalise } from './normalise.ts'
import { TESTDATA, runScenario } from './scenario.ts'

const USAGE = `Usage: node cluster-tests/public-surface/values/record.ts RELEASE

Builds a release, such as 0.3.0, from this clone's history, and records its answers to the
scenario. Requires root, and a build of this checkout.

  -h, --help  Show this help
`

const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const release = (Object.keys(RELEASE_COMMITS) as Release[]).find(
  (name) => name === positionals.join(),
)
if (release === undefined) exitWithUsage(USAGE, 'expected one release from harness/releases.ts')
const program = earlierRelease(release)
if ('need' in program) throw new Error(`release ${release}: ${program.reason}`)

// Earlier releases are built without a dashboard, which `status` would report as a problem. The
// scenario requests none of its pages, so this checkout's dashboard will do.
const DASHBOARD = 'build/dashboard.json'
copyFileSync(join(ROOT, DASHBOARD), join(releaseDirectory(release), DASHBOARD))

const answers = normalise(await runScenario(releaseDirectory(release)), release)
const lines = Object.entries(answers).map((entry) =>
  entry.map((part) => JSON.stringify(part)).join(': '),
)
const path = join(TESTDATA, `${release}.json`)
writeFileSync(path, `{\n${lines.join(',\n')}\n}\n`)
process.stdout.write(`Wrote ${path}\n`)
