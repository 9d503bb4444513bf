/** Divides the test files into sets, and says how each set runs. Paths are relative to the root. */
import { globSync, readFileSync } from 'node:fs'
import { commitSeed, shuffle } from './commit-order.ts'
import type { FileSet } from './test-files.ts'

/** The `long` suite runs the tests whose titles contain this tag, and the other suites skip them. */
export const LONG_TAG = ' (long)'

const CLUSTER = ['--config', 'cluster-tests/ava.config.js']

/** The tag is not always last: a missing prerequisite is appended to the title. */
export const WITHOUT_LONG: readonly string[] = ['--match', `!*${LONG_TAG}*`]

const find = (pattern: string): string[] => globSync(pattern).toSorted()
const named = (...names: readonly string[]): string[] =>
  names.map((name) => `cluster-tests/${name}.test.ts`)

/** `npm test` runs these. */
const FAST = named('workloads/main-job', 'docker-answers/recorded', 'compose-answers/recorded')

/** Short files that together touch most subsystems. */
const SHORT = named(
  'clients/docker-cli',
  'limits/idle-modules',
  'membership/leave',
  'membership/single-node',
  'public-surface/surface',
  'public-surface/values/values',
  'workloads/exec-copy-backup',
)

/** The longest files come first. */
const GUESTS = named(
  'ipvs/ipvs',
  'wireguard/wireguard',
  'guest/guest',
  'ipvs/ipvs-conformance',
  'shares/shares',
)

const EMULATED = named('ipvs-daemons/ipvs-daemons', 'ipvs/ipvs-qemu')

/** Every file that no other suite has, so that a new file runs in CI without being listed. */
function daemonFiles(): string[] {
  const exclude = [
    ...[...FAST, ...SHORT, ...GUESTS, ...EMULATED],
    'cluster-tests/{fleet,install/mac,on-demand,platforms,software}/**',
  ]
  return globSync('cluster-tests/**/*.test.ts', { exclude }).toSorted()
}

const isOnDemand = (file: string): boolean => file.startsWith('cluster-tests/on-demand/')

/** Returns the files in `on-demand/`, and every other file with a tagged test. */
function longFiles(): string[] {
  const isLong = (file: string): boolean =>
    isOnDemand(file) || readFileSync(file, 'utf8').includes(LONG_TAG)
  return find('cluster-tests/**/*.test.ts').filter(isLong)
}

/** Daemons spend most of their time waiting, so three files keep two cores busy. */
const withDaemons = (files: () => string[], ...avaArguments: readonly string[]): FileSet => ({
  files,
  avaArguments: [...CLUSTER, ...avaArguments],
  isolation: 'sandbox',
  concurrency: 3,
})

/** Each test has its own guest or namespaces, and an emulated guest uses one thread. */
const withGuests = (files: () => string[], ...avaArguments: readonly string[]): FileSet => ({
  files,
  avaArguments: [...CLUSTER, '--no-serial', '--concurrency=2', ...avaArguments],
  isolation: 'process',
  concurrency: 2,
})

const LONG: FileSet = {
  ...withDaemons(longFiles, '--timeout=15m'),
  fileArguments: (file) => (isOnDemand(file) ? [] : ['--match', `*${LONG_TAG}*`]),
}

/** The files that have started by then usually end within five minutes. */
const SLICE_START_WINDOW_MS = 180_000

/**
 * The slice is a sample, so it gives way on a slow machine. `deadline` is the Unix time after which
 * it starts no file, as `.ci/run` sets it.
 */
export function sliceWindowMs(deadline: string | undefined, nowMs: number): number {
  if (deadline === undefined) return SLICE_START_WINDOW_MS
  return Math.min(SLICE_START_WINDOW_MS, Number(deadline) * 1000 - nowMs)
}

/** A file that has started is never interrupted, so one of these would hold up CI. */
export const TOO_LONG_FOR_SLICE: readonly string[] = named(
  // These can take more than four minutes.
  'durability/copy-power-cuts',
  'durability/raft-crash/raft-crash',
  'ipvs/ipvs-conformance',
  'networking/bridge-settings',
  'networking/protocols',
  'on-demand/channels',
  'on-demand/damaged-files',
  'on-demand/half-close',
  'on-demand/locality-ipvs',
  'on-demand/many-files',
  'on-demand/many-sites',
  'on-demand/monitoring-guide',
  'on-demand/mutual-tls',
  'on-demand/network-policy-ipvs',
  'on-demand/old-format-membership',
  'on-demand/partition-contracts',
  'on-demand/postgres-backups',
  'on-demand/postgres-site',
  'on-demand/postgres-takeovers',
  'on-demand/release-nodes',
  'on-demand/rollout',
  'on-demand/schedule-failover',
  'on-demand/simulated-swarm',
  'on-demand/single-host-apps',
  'on-demand/sparse-mesh',
  'on-demand/standby-branches',
  // These first download or build large programs.
  'on-demand/build-comparison',
  'on-demand/bundle-release',
  'on-demand/compose-apps',
  'on-demand/docker-builds',
  'on-demand/rollout-faults',
)

const sliceFiles = (): string[] => longFiles().filter((file) => !TOO_LONG_FOR_SLICE.includes(file))

export const FILE_SETS = {
  integration: {
    files: () => find('{src,examples,scripts,bench}/**/*.integration.test.ts'),
    avaArguments: [],
    isolation: 'none',
    concurrency: 1,
  },
  short: withDaemons(() => SHORT, '--timeout=5m'),
  daemons: withDaemons(daemonFiles, '--timeout=5m', ...WITHOUT_LONG),
  long: LONG,
  'long-slice': {
    ...LONG,
    files: () => shuffle(sliceFiles(), commitSeed()),
    startWindowMs: sliceWindowMs(process.env['SKEIN_TEST_SLICE_DEADLINE'], Date.now()),
  },
  guests: withGuests(() => GUESTS, '--timeout=5m', ...WITHOUT_LONG),
  emulated: withGuests(() => EMULATED, '--timeout=5m'),
  // A first run downloads Debian before its first test ends.
  platforms: withGuests(() => find('cluster-tests/platforms/*.test.ts'), '--timeout=30m'),
  debian: {
    ...withGuests(() => find('cluster-tests/platforms/on-demand/*.test.ts')),
    concurrency: 1,
  },
  fleet: {
    files: () => find('cluster-tests/fleet/*.test.ts'),
    avaArguments: [...CLUSTER, '--timeout=30m'],
    isolation: 'process',
    concurrency: 1,
  },
} as const satisfies Readonly<Record<string, FileSet>>
