/** Checks that this checkout offers everything that the recorded releases offered. */
import { mkdtempDisposableSync, readFileSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import test from 'ava'
import { ROOT } from '../../scripts/daemon-process.ts'
import { describeRaft } from './raft-exports.ts'
import { readRouteTable } from './routes.ts'
import { RECORDS_DIRECTORY, observeProgram, type Surface } from './surface.ts'

/** The descriptions of raft-ts's metrics have literal types, but their wording may change. */
const METRIC_DESCRIPTIONS = /^typeof (?:COUNTERS|GAUGES|TIMINGS)\.\w+: "/

/** Known incompatibilities, by release. Each is explained in docs/guides/upgrading.md. */
const EXCEPTIONS: Readonly<Record<string, readonly RegExp[]>> = {
  '0.1.0': [
    /\.Config\.Labels: object$/,
    /\.Labels\.com\.docker\.swarm\.predefined\b/,
    /\.Placement\.Platforms\b/,
    /: "SwarmError"$/,
    /\.code: "(?:ALREADY_EXISTS|ALREADY_SWARM_MEMBER|NOT_MANAGER|NOT_SWARM_MEMBER|NO_LEADER)"$/,
    /\.code: "(?:OUT_OF_SEQUENCE|PERMISSION_DENIED|RUNTIME_FAILED|UNAUTHENTICATED|UNIMPLEMENTED)"$/,
    // These parameters have wider types, which still accept every argument that 0.1.0 did.
    /^typeof (?:Raft\.open|TcpTransport\.listen)\(0\)/,
    METRIC_DESCRIPTIONS,
  ],
  '0.2.0': [METRIC_DESCRIPTIONS],
  '0.3.0': [METRIC_DESCRIPTIONS],
  '0.4.0': [METRIC_DESCRIPTIONS],
}

const records = readdirSync(RECORDS_DIRECTORY).map((file) => ({
  release: basename(file, '.json'),
  surface: JSON.parse(readFileSync(join(RECORDS_DIRECTORY, file), 'utf8')) as Surface,
}))

function findMissing(release: string, recorded: Surface, current: Partial<Surface>): string[] {
  const exceptions = EXCEPTIONS[release] ?? []
  return (Object.keys(current) as (keyof Surface)[]).flatMap((section) => {
    const offered = new Set(current[section])
    return recorded[section]
      .filter((entry) => !offered.has(entry) && !exceptions.some((pattern) => pattern.test(entry)))
      .map((entry) => `${release} ${section}: ${entry}`)
  })
}

test('the CLI and the daemon offer everything that earlier releases did', async (t) => {
  const routes = new Set(records.flatMap(({ surface }) => surface.routes))
  const current = await observeProgram(ROOT, routes)
  const missing = records.flatMap(({ release, surface }) => findMissing(release, surface, current))
  t.deepEqual(missing, [], 'these parts of the public surface are missing')
})

test('the route table that a new record starts from has every recorded route', async (t) => {
  const withoutNames = (route: string): string => route.replaceAll(/\{\w+/g, '{')
  const table = new Set((await readRouteTable(ROOT)).map(withoutNames))
  const recorded = records.flatMap(({ surface }) => surface.routes)
  const missing = recorded.filter((route) => !table.has(withoutNames(route)))
  t.deepEqual(missing, [])
})

for (const { release, surface } of records) {
  test(`raft-ts has the exports and types that it had in Skein ${release}`, (t) => {
    using scratch = mkdtempDisposableSync(join(tmpdir(), 'skein-surface-'))
    const current = describeRaft(ROOT, scratch.path, surface.raftExports)
    const missing = findMissing(release, surface, current)
    t.deepEqual(missing, [], 'these parts of the public surface are missing')
  })
}
