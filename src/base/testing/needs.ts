/**
 * What tests need of the place they run in: each need is tried, once a process. Where it cannot be
 * had, `needing(…)` skips the test, its title ends in `(needs mounts: the reason)`, and
 * `skip-count.ts` counts it. `SKEIN_TEST_MAY_SKIP` names the needs that may be missing, separated
 * by commas, and none when it is empty: a test that lacks anything else fails.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { Implementation } from 'ava'
import { noteSkip } from './skip-count.ts'
import { SYSTEM_PATH } from './system-path.ts'

const REASON_LENGTH_MAX = 160

/** User and group ID of `nobody`, for tests that run Skein without privileges. */
export const NOBODY = 65_534

/** How each need is tried; gives the reason why it is missing, or undefined. */
const TRIALS = {
  root: () => (process.getuid?.() === 0 ? undefined : 'this is an ordinary user'),
  nobody: nobodyRefusal,
  busybox: busyboxRefusal,
  ptrace: ptraceRefusal,
  docker: () => refusalOf('docker', '--version'),
  'docker-compose': () => refusalOf('docker-compose', '--version'),
  'docker-registry': () => refusalOf('docker-registry', '--version'),
  skopeo: () => refusalOf('skopeo', '--version'),
  ps: () => refusalOf('ps', '--version'),
  procfs: () => (existsSync('/proc/self/fdinfo') ? undefined : '/proc is not there'),
  ipv6: () => {
    const all = Object.values(networkInterfaces()).flat()
    return all.some((one) => one?.address === '::1') ? undefined : 'no interface has ::1'
  },
  mounts: () => refusalOf('unshare', '--mount', 'mount', '-t', 'tmpfs', 'tmpfs', tmpdir()),
  overlays: overlayRefusal,
  namespaces: () => refusalOf('unshare', '--net', 'ip', 'link', 'set', 'lo', 'up'),
  nftables: () => refusalOf('unshare', '--net', 'nft', 'add table inet skein_test'),
} as const satisfies Readonly<Record<string, () => string | undefined>>

/** What a test may need. */
type Need = keyof typeof TRIALS

/** Something that is missing here, and why. */
export interface Lack {
  /** One of {@link Need}, or a word of its own for what only one file tries, e.g. `crun`. */
  readonly need: string
  readonly reason: string
}

/** Declares one test. */
export type Declare = (title: string, body: Implementation<[]>) => void
/** Declares tests as ava's `test` does. */
export type PlacedTest = Declare & { readonly serial: Declare }

const found = new Map<Need, string | undefined>()

/** The first of these needs that is missing here; undefined: all are met. */
export function lackOf(...needs: readonly Need[]): Lack | undefined {
  for (const need of needs) {
    if (!found.has(need)) found.set(need, TRIALS[need]())
    const reason = found.get(need)
    if (reason !== undefined) return { need, reason }
  }
  return undefined
}

/** `test` for what needs these; skips where they cannot be had. */
export function needing(...needs: readonly Need[]): PlacedTest {
  return testUnless(lackOf(...needs))
}

/** `test`, or what skips for this reason. */
export function testUnless(lack: Lack | undefined): PlacedTest {
  const declare = (title: string, body: Implementation<[]>): void => {
    if (lack === undefined) test(title, body)
    else skip(title, lack)
  }
  const serial = (title: string, body: Implementation<[]>): void => {
    if (lack === undefined) test.serial(title, body)
    else skip(title, lack)
  }
  return Object.assign(declare, { serial })
}

function skip(title: string, { need, reason }: Lack): void {
  const text = reason.trim().replaceAll(/\s+/g, ' ').slice(0, REASON_LENGTH_MAX)
  const whole = `${title} (needs ${need}: ${text})`
  const allowed = process.env['SKEIN_TEST_MAY_SKIP']?.split(',')
  if (allowed === undefined || allowed.includes(need)) {
    noteSkip(need, text)
    test.skip(whole, () => {})
  } else {
    test(whole, (t) => t.fail(`SKEIN_TEST_MAY_SKIP does not name "${need}"`))
  }
}

/** Why a command fails; undefined when it does not. */
function refusalOf(command: string, ...words: readonly string[]): string | undefined {
  const env = { ...process.env, PATH: SYSTEM_PATH }
  const { status, error, stderr } = spawnSync(command, words, { encoding: 'utf8', env })
  if (status === 0) return undefined
  return error === undefined ? stderr.trim() || `${command} exits with ${status}` : error.message
}

/** Only root can switch to `nobody`, who cannot read a checkout in a private directory. */
function nobodyRefusal(): string | undefined {
  const identity = [`--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups']
  return refusalOf('setpriv', ...identity, 'head', '-c1', import.meta.filename, process.execPath)
}

const CAP_SYS_PTRACE = 1n << 19n

function ptraceRefusal(): string | undefined {
  const rights = /^CapEff:\s*(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1] ?? '0'
  const isAllowed = (BigInt(`0x${rights}`) & CAP_SYS_PTRACE) !== 0n
  return isAllowed ? undefined : 'this process may not look into those of other users'
}

function busyboxRefusal(): string | undefined {
  if (!existsSync('/bin/busybox')) return 'busybox-static is not installed'
  const { stdout, stderr } = spawnSync('ldd', ['/bin/busybox'], { encoding: 'utf8' })
  const isStatic = /not a dynamic|statically/.test(`${stdout}${stderr}`)
  return isStatic ? undefined : 'busybox is not static'
}

/** Data directories of tests lie in the temporary directory, which may be an overlay itself. */
function overlayRefusal(): string | undefined {
  const folder = mkdtempSync(join(tmpdir(), 'skein-overlay-'))
  try {
    for (const name of ['lower', 'upper', 'work', 'root']) mkdirSync(join(folder, name))
    const options = `lowerdir=${folder}/lower,upperdir=${folder}/upper,workdir=${folder}/work`
    const words = ['mount', '-t', 'overlay', 'overlay', '-o', options, `${folder}/root`]
    return refusalOf('unshare', '--mount', ...words)
  } finally {
    rmSync(folder, { recursive: true })
  }
}
