/**
 * SELinux support. Containers run in the host policy's container domain, each with its own
 * categories, so that they cannot access each other's files. A container's root filesystem is
 * mounted with the container file label, and files that are bind-mounted into it are relabelled.
 * Source: selinux(8) and the policy's `lxc_contexts` file.
 */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import type { ContainerSpec } from '../../../store/specs/spec.ts'
import { runCommand, runTool } from '../../../host/run-command.ts'
import { SwarmError } from '../../../base/errors.ts'
import { withoutExitCodePhrases } from '../../../formats/start-failure.ts'
import { readTextFile } from '../../../base/json-file.ts'

/** Labels as `user:role:type:level`. */
export interface SelinuxLabels {
  /** Label of the container's processes. If undefined, they inherit the runtime's label. */
  readonly process?: string
  readonly files: string
}

type LabelOverrides = NonNullable<NonNullable<ContainerSpec['Privileges']>['SELinuxContext']>

/** Number of categories in the policy (`c0` to `c1023`). */
const CATEGORIES = 1024
/** Timeout for relabelling, which visits every file in a volume. */
const RELABEL_TIMEOUT_MS = 60 * 60_000
/**
 * What find and chcon print about a file that was deleted after it was listed, before they go on to
 * the next one. `-ignore_readdir_race` does not cover `-context` or chcon.
 */
const VANISHED_FILE = new RegExp(
  "^(?:find: (?:getfilecon failed: )?'/|chcon: (?:cannot access|failed to [a-z ]+ context of) )" +
    '.*: (?:No such file or|Not a) directory$',
)

/** Whether the kernel has loaded an SELinux policy. */
export function hasSelinux(): boolean {
  return existsSync('/sys/fs/selinux/enforce')
}

/**
 * Reads the policy's container labels. Returns undefined if the host has no SELinux or no container
 * policy.
 */
export async function readSelinuxLabels(root = '/'): Promise<Required<SelinuxLabels> | undefined> {
  if ((await readTextFile(`${root}sys/fs/selinux/enforce`)) === undefined) return undefined
  const config = await readTextFile(`${root}etc/selinux/config`)
  const policy = /^SELINUXTYPE=(\S+)/m.exec(config ?? '')?.[1] ?? 'targeted'
  const contexts = await readTextFile(`${root}etc/selinux/${policy}/contexts/lxc_contexts`)
  const label = (name: string): string | undefined =>
    new RegExp(`^\\s*${name}\\s*=\\s*"?([^"\\s]+)`, 'm').exec(contexts ?? '')?.[1]
  const [process, files] = [label('process'), label('file')]
  return process === undefined || files === undefined ? undefined : { process, files }
}

/** Returns a container's labels, with its overrides applied. `ownerId` decides the categories. */
export function containerLabels(
  ownerId: string,
  host: Required<SelinuxLabels>,
  overrides: LabelOverrides = {},
): SelinuxLabels {
  const { User: user, Role: role, Type: type } = overrides
  const level = overrides.Level || deriveLevel(ownerId)
  const files = withParts(host.files, { user, level })
  if (overrides.Disable === true) return { files }
  return { process: withParts(host.process, { user, role, type, level }), files }
}

/**
 * Applies the label to the files at or below `path` that have another type or level, except for
 * those at or below `skipped`. A running container may be changing the tree, so no link is
 * followed, chcon runs in each file's own directory, and files that vanish are ignored.
 * @throws RUNTIME_FAILED
 */
export async function correctLabels(
  label: string,
  path: string,
  skipped: readonly string[],
): Promise<void> {
  const pruned = skipped.flatMap((item) => [
    '-path',
    item.replaceAll(/[*?[\\]/g, '\\$&'),
    '-prune',
    '-o',
  ])
  const mislabelled = ['!', '-context', label.replace(/^[^:]*/, '*')]
  const change = ['-execdir', 'chcon', '--no-dereference', label, '{}', '+']
  const argv = ['find', path, '-ignore_readdir_race', ...pruned, ...mislabelled, ...change]
  await runRelabelling(argv, VANISHED_FILE)
}

/**
 * Recursively applies the label to `paths`.
 * @throws RUNTIME_FAILED
 */
export async function relabel(label: string, paths: readonly string[]): Promise<void> {
  await runRelabelling(['chcon', '--recursive', label, ...paths])
}

/** Runs find or chcon. A failure does not count if every line of its errors is `harmless`. */
async function runRelabelling(argv: readonly string[], harmless?: RegExp): Promise<void> {
  const { code, stderr } = await runCommand(argv, { timeoutMs: RELABEL_TIMEOUT_MS })
  if (code === 0) return
  const lines = stderr.split('\n').filter((line) => line !== '')
  const errors = lines.filter((line) => harmless?.test(line) !== true)
  if (code === 1 && lines.length > 0 && errors.length === 0) return
  const status = code === undefined ? 'was killed' : `exited with code ${code}`
  const reason = withoutExitCodePhrases(errors.join('\n').slice(0, 2000)) || `${argv[0]} ${status}`
  throw new SwarmError('RUNTIME_FAILED', `SELinux relabeling failed: ${reason}`)
}

/**
 * Copies the label of `from` to `path`. Does nothing on hosts without SELinux.
 * @throws RUNTIME_FAILED
 */
export async function copyLabel(from: string, path: string): Promise<void> {
  if (hasSelinux()) await runTool(['chcon', '--reference', from, path])
}

/**
 * Derives an SELinux level (one of 523,776 category pairs) from an ID, so that the level is
 * stable across restarts.
 */
function deriveLevel(id: string): string {
  const hash = createHash('sha256').update(id).digest()
  const first = hash.readUInt32BE(0) % CATEGORIES
  const second = (first + 1 + (hash.readUInt32BE(4) % (CATEGORIES - 1))) % CATEGORIES
  return `s0:c${Math.min(first, second)},c${Math.max(first, second)}`
}

function withParts(
  label: string,
  parts: Readonly<Partial<Record<'user' | 'role' | 'type' | 'level', string | undefined>>>,
): string {
  const [user = '', role = '', type = '', ...level] = label.split(':')
  const current = { user, role, type, level: level.join(':') }
  const choose = (name: keyof typeof current): string => parts[name] || current[name]
  return [choose('user'), choose('role'), choose('type'), choose('level')].join(':')
}
