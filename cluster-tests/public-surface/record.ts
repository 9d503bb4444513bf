/** Records the public surface of a release in `testdata/`. */
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { describeRaft } from './raft-exports.ts'
import { readRouteTable } from './routes.ts'
import { RECORDS_DIRECTORY, observeProgram, type Surface } from './surface.ts'

const USAGE = `Usage: node cluster-tests/public-surface/record.ts CHECKOUT

Records the public surface of the release in CHECKOUT, which must have its dependencies
installed. The record is named after the version in the checkout's package.json.

  -h, --help  Show this help
`

const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const [checkout] = positionals
if (checkout === undefined || positionals.length > 1) exitWithUsage(USAGE, 'expected one checkout')

const root = resolve(checkout)
using scratch = mkdtempDisposableSync(join(tmpdir(), 'skein-surface-'))
const surface: Surface = {
  ...(await observeProgram(root, await readRouteTable(root))),
  ...describeRaft(root, scratch.path),
}
const sections = Object.entries<string[]>({ ...surface })
const record = Object.fromEntries(
  sections.map(([name, list]) => [name, [...new Set(list)].toSorted()]),
)
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  readonly version: string
}
const path = join(RECORDS_DIRECTORY, `${version}.json`)
writeFileSync(path, `${JSON.stringify(record, undefined, 2)}\n`)
process.stdout.write(`Wrote ${path}\n`)
