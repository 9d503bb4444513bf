/**
 * SELinux: containers run in the domain that the host's policy has for them, each with categories
 * of its own, so that one cannot touch another's files. Their root is mounted with the label of
 * such files; what we bind into it gets that label.
 * Source: selinux(8), the policy's file `lxc_contexts`.
 */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import type { ContainerSpec } from '../../../store/specs/spec.ts'
import { runTool } from '../../../host/run-command.ts'
import { readTextFile } from '../../../base/json-file.ts'

/** Labels as `user:role:type:level`. */
export interface SelinuxLabels {
  /** Of its processes; absent: the runtime's own. */
  readonly process?: string
  readonly files: string
}

/** Categories of the policy (`c0` to `c1023`). */
const CATEGORIES = 1024
/** Longest run of chcon(1), milliseconds: it looks at every file of a volume. */
const RELABEL_TIMEOUT_MS = 60 * 60_000

/** What the policy says of containers; undefined without SELinux or such a policy. */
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

/** The labels of one container, whose service may want others. */
export function labelsOf(
  taskId: string,
  host: Required<SelinuxLabels>,
  wishes: NonNullable<ContainerSpec['Privileges']>['SELinuxContext'] = {},
): SelinuxLabels {
  const { User: user, Role: role, Type: type, Level: level = ownLevel(taskId) } = wishes
  const files = withParts(host.files, { user, level })
  if (wishes.Disable === true) return { files }
  return { process: withParts(host.process, { user, role, type, level }), files }
}

/** Gives everything in `directory` the label. @throws RUNTIME_FAILED */
export async function relabel(label: string, paths: readonly string[]): Promise<void> {
  await runTool(['chcon', '--recursive', label, ...paths], { timeoutMs: RELABEL_TIMEOUT_MS })
}

/** Gives `path` the label of another file, on hosts that have labels. @throws RUNTIME_FAILED */
export async function copyLabel(from: string, path: string): Promise<void> {
  if (existsSync('/sys/fs/selinux/enforce')) await runTool(['chcon', '--reference', from, path])
}

/** Two categories, the same after a restart of the daemon: one pair in 523,776. */
function ownLevel(taskId: string): string {
  const hash = createHash('sha256').update(taskId).digest()
  const first = hash.readUInt32BE(0) % CATEGORIES
  const other = (first + 1 + (hash.readUInt32BE(4) % (CATEGORIES - 1))) % CATEGORIES
  return `s0:c${Math.min(first, other)},c${Math.max(first, other)}`
}

function withParts(
  label: string,
  parts: Readonly<Partial<Record<'user' | 'role' | 'type' | 'level', string | undefined>>>,
): string {
  const [user = '', role = '', type = '', ...level] = label.split(':')
  const own = { user, role, type, level: level.join(':') }
  const choose = (name: keyof typeof own): string => parts[name] || own[name]
  return [choose('user'), choose('role'), choose('type'), choose('level')].join(':')
}
