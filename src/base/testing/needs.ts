/**
 * Prerequisites of tests, each probed once per process. If one is missing, `testRequiring(…)` skips
 * the test, appends `(needs mounts: the reason)` to its title, and records it for `skip-count.ts`.
 * If `SKEIN_TEST_MAY_SKIP` is set, it is the comma-separated list of prerequisites that may be
 * missing, and a test that lacks any other one fails.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { Implementation } from 'ava'
import { recordSkip } from './skip-count.ts'
import { SYSTEM_PATH } from './system-path.ts'

const REASON_LENGTH_MAX = 160

/** User and group ID of `nobody`, for tests that run Skein without privileges. */
export const NOBODY = 65_534

/**
 * A probe for each prerequisite. Each returns the reason why its prerequisite is missing, or
 * undefined if it is met.
 */
const PROBES = {
  root: () => (process.getuid?.() === 0 ? undefined : 'not running as root'),
  nobody: probeNobody,
  busybox: probeBusybox,
  ptrace: probePtrace,
  bpf: probeBpf,
  actionlint: () => commandError('actionlint', '-version'),
  bpftrace: () => commandError('bpftrace', '--version'),
  docker: () => commandError('docker', '--version'),
  'docker-28': () =>
    commandError('sh', '-c', 'docker --version | grep -q " 28\\." || ! docker --version >&2'),
  containerd: () => commandError('containerd', '--version'),
  dockerd: () => commandError('dockerd', '--version'),
  'docker-compose': () => commandError('docker-compose', '--version'),
  'compose-2': () =>
    commandError(
      'sh',
      '-c',
      'docker-compose version --short | grep "^1\\." >&2 && exit 1; docker-compose version',
    ),
  micromamba: () => commandError('micromamba', '--version'),
  'docker-registry': () => commandError('docker-registry', '--version'),
  buildah: () => commandError('buildah', '--version'),
  python: () => commandError('/usr/bin/python3', '--version'),
  'docker-py': () => commandError('/usr/bin/python3', '-c', 'import docker'),
  conmon: () => commandError('conmon', '--version'),
  journald: () =>
    commandError('sh', '-c', 'test -x /lib/systemd/systemd-journald && journalctl --version'),
  runc: () => commandError('runc', '--version'),
  runsc: () => commandError('runsc', '--version'),
  restic: () => commandError('restic', 'version'),
  xz: () => commandError('xz', '--version'),
  xfs: () => probeFileSystem('xfs'),
  btrfs: () => probeFileSystem('btrfs'),
  keepalived: () => commandError('keepalived', '--version'),
  skopeo: () => commandError('skopeo', '--version'),
  openssl: () => commandError('openssl', 'version'),
  pebble: () => commandError('sh', '-c', 'command -v pebble && command -v pebble-challtestsrv'),
  prometheus: () => commandError('prometheus', '--version'),
  promtool: () => commandError('promtool', '--version'),
  alertmanager: () => commandError('prometheus-alertmanager', '--version'),
  cosign: () => commandError('cosign', 'version'),
  grpcurl: () => commandError('grpcurl', '-version'),
  bun: () => commandError('bun', '--version'),
  traefik: () => commandError('traefik', 'version'),
  openvpn: () => commandError('sh', '-c', 'command -v openvpn && test -c /dev/net/tun'),
  dnsmasq: () => commandError('dnsmasq', '--version'),
  sshd: () => commandError('sh', '-c', 'command -v sshd && command -v ssh'),
  swtpm: () => commandError('sh', '-c', 'swtpm --version && tpm2_create --version'),
  chromium: () => commandError('chromium', '--version'),
  ps: () => commandError('ps', '--version'),
  procfs: () => (existsSync('/proc/self/fdinfo') ? undefined : '/proc is not mounted'),
  ipv6: () => {
    const all = Object.values(networkInterfaces()).flat()
    return all.some((entry) => entry?.address === '::1') ? undefined : 'no interface has ::1'
  },
  mounts: () => commandError('unshare', '--mount', 'mount', '-t', 'tmpfs', 'tmpfs', tmpdir()),
  overlays: probeOverlay,
  namespaces: () => commandError('unshare', '--net', 'ip', 'link', 'set', 'lo', 'up'),
  nftables: () => commandError('unshare', '--net', 'nft', 'add table inet skein_test'),
  wireguard: () => commandError('unshare', '--net', 'ip', 'link', 'add', 'type', 'wireguard'),
  iptables: () => commandError('unshare', '--net', 'iptables-nft', '-S'),
} as const satisfies Readonly<Record<string, () => string | undefined>>

export type Prerequisite = keyof typeof PROBES

/** A missing prerequisite. */
export interface MissingPrerequisite {
  /**
   * The prerequisite's name: a {@link Prerequisite}, or a custom name such as `crun` if a test file
   * does its own probing.
   */
  readonly need: string
  readonly reason: string
}

/** Declares one test. */
export type DeclareTest = (title: string, body: Implementation<[]>) => void
/** Declares tests like ava's `test`. */
export type ConditionalTest = DeclareTest & { readonly serial: DeclareTest }

const probeResults = new Map<Prerequisite, string | undefined>()

/** Returns the first missing prerequisite, or undefined if all are met. */
export function firstMissing(...needs: readonly Prerequisite[]): MissingPrerequisite | undefined {
  for (const need of needs) {
    if (!probeResults.has(need)) probeResults.set(need, PROBES[need]())
    const reason = probeResults.get(need)
    if (reason !== undefined) return { need, reason }
  }
  return undefined
}

/** Returns a `test` function that skips if any of these prerequisites is missing. */
export function testRequiring(...needs: readonly Prerequisite[]): ConditionalTest {
  return testUnless(firstMissing(...needs))
}

/** Returns a `test` function that skips if `missing` is set. */
export function testUnless(missing: MissingPrerequisite | undefined): ConditionalTest {
  const declare = (title: string, body: Implementation<[]>): void => {
    if (missing === undefined) test(title, body)
    else skip(title, missing)
  }
  const serial = (title: string, body: Implementation<[]>): void => {
    if (missing === undefined) test.serial(title, body)
    else skip(title, missing)
  }
  return Object.assign(declare, { serial })
}

function skip(title: string, { need, reason }: MissingPrerequisite): void {
  const text = reason.trim().replaceAll(/\s+/g, ' ').slice(0, REASON_LENGTH_MAX)
  const fullTitle = `${title} (needs ${need}: ${text})`
  const allowed = process.env['SKEIN_TEST_MAY_SKIP']?.split(',')
  if (allowed === undefined || allowed.includes(need)) {
    recordSkip(need, text)
    test.skip(fullTitle, () => {})
  } else {
    test(fullTitle, (t) => t.fail(`SKEIN_TEST_MAY_SKIP does not name "${need}"`))
  }
}

/** Runs a command and returns its error, or undefined if it succeeds. */
function commandError(command: string, ...args: readonly string[]): string | undefined {
  const env = { ...process.env, PATH: SYSTEM_PATH }
  const { status, error, stderr } = spawnSync(command, args, { encoding: 'utf8', env })
  if (status === 0) return undefined
  return error === undefined
    ? stderr.trim() || `${command} exited with code ${status}`
    : error.message
}

/**
 * Checks that tests can run as `nobody`. Only root can switch to that user, and `nobody` cannot
 * read a checkout in a private directory.
 */
function probeNobody(): string | undefined {
  const identity = [`--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups']
  return commandError('setpriv', ...identity, 'head', '-c1', import.meta.filename, process.execPath)
}

const CAP_SYS_PTRACE = 1n << 19n

function probePtrace(): string | undefined {
  const capabilities =
    /^CapEff:\s*(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1] ?? '0'
  const isAllowed = (BigInt(`0x${capabilities}`) & CAP_SYS_PTRACE) !== 0n
  return isAllowed ? undefined : 'this process lacks CAP_SYS_PTRACE'
}

function probeBpf(): string | undefined {
  if (!existsSync('/sys/kernel/btf/vmlinux')) return 'the kernel has no BTF'
  const hasLibrary = commandError('sh', '-c', 'ldconfig -p | grep -qF libbpf.so.1') === undefined
  if (!hasLibrary) return 'libbpf1 is not installed'
  // Only a process that may load programs can mount this file system.
  return commandError('unshare', '--mount', 'mount', '-t', 'bpf', 'bpf', tmpdir())
}

/** A kernel lists a file system only once its module is loaded. */
function probeFileSystem(name: string): string | undefined {
  const script = `grep -qw ${name} /proc/filesystems || modprobe --dry-run ${name}`
  const isSupported = commandError('sh', '-c', script) === undefined
  return isSupported ? commandError(`mkfs.${name}`, '-V') : 'the kernel does not support it'
}

function probeBusybox(): string | undefined {
  if (!existsSync('/bin/busybox')) return 'busybox-static is not installed'
  const { stdout, stderr } = spawnSync('ldd', ['/bin/busybox'], { encoding: 'utf8' })
  const isStatic = /not a dynamic|statically/.test(`${stdout}${stderr}`)
  return isStatic ? undefined : 'busybox is not static'
}

/**
 * Checks that an overlay can be mounted in the temporary directory, which holds the tests' data and
 * may itself be an overlay.
 */
function probeOverlay(): string | undefined {
  const folder = mkdtempSync(join(tmpdir(), 'skein-overlay-'))
  try {
    for (const name of ['lower', 'upper', 'work', 'root']) mkdirSync(join(folder, name))
    const options = `lowerdir=${folder}/lower,upperdir=${folder}/upper,workdir=${folder}/work`
    const args = ['mount', '-t', 'overlay', 'overlay', '-o', options, `${folder}/root`]
    return commandError('unshare', '--mount', ...args)
  } finally {
    rmSync(folder, { recursive: true })
  }
}
