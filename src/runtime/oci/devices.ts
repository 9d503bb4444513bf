/**
 * Converts the host devices that a container may use to their OCI form. Follows the behaviour of
 * moby's `oci/devices_linux.go`.
 */
import { readdir, realpath, stat } from 'node:fs/promises'
import { existsSync, type Stats } from 'node:fs'
import { join, resolve } from 'node:path'
import { hasErrno, invalidArgument, type SwarmError } from '../../base/errors.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import { DEVICE_RULE, isCdiName, type DeviceMapping } from '../../store/specs/device-options.ts'
import type { DeviceEdits } from '../cdi/device-edits.ts'
import { ROOT, type Owner } from '../shared/id-mapping.ts'
import type { OciMount } from '../shared/mounts.ts'
import type { BlockDeviceLimit, StandaloneSettings } from '../standalone-container.ts'

/** A device node in a container's /dev. */
export interface DeviceNode {
  readonly path: string
  readonly type: 'b' | 'c'
  readonly major: number
  readonly minor: number
  readonly fileMode: number
  readonly uid: number
  readonly gid: number
}

/** A device on the host, and the node that a container gets for it. */
export interface HostDevice {
  readonly source: string
  readonly stats: Stats
  readonly node: DeviceNode
}

/** The devices that a container may use in addition to the default ones. */
export interface ContainerDevices {
  readonly nodes: readonly DeviceNode[]
  /** Pseudo-terminals, which are mounted because a copy of their node cannot be opened. */
  readonly mounts?: readonly OciMount[]
  readonly rules: readonly DeviceRule[]
  readonly limits?: BlockDeviceLimits
  /** Set if the container has a directory of devices. */
  readonly mirror?: MirrorRecord | undefined
}

export interface GrantedDevice {
  readonly node: DeviceNode
  readonly access: string
}

/** The file in a task's directory that holds its {@link MirrorRecord}. */
export const MIRROR_FILE = 'devices.json'

/** The state of a container's device directories; see `hotplug/directory-mirror.ts`. */
export interface MirrorRecord {
  readonly directories: readonly DeviceMapping[]
  /** The devices in them that the container has. */
  readonly granted: readonly GrantedDevice[]
  /** Devices that the container may or may not have, because a change was interrupted. */
  readonly pending?: readonly GrantedDevice[]
  /** The container's other rules. Undefined if it may open every device. */
  readonly fixedRules: readonly DeviceRule[] | undefined
  /** The container's mounts and other devices, which must be left alone. */
  readonly reservedPaths: readonly string[]
}

interface DeviceContext {
  readonly edits?: DeviceEdits | undefined
  readonly user: Owner
  readonly mounts: readonly OciMount[]
}

/** The lists in `linux.resources.blockIO`, by the kind of limit that each one holds. */
const BLOCK_IO_LISTS = {
  weight: 'weightDevice',
  readBps: 'throttleReadBpsDevice',
  writeBps: 'throttleWriteBpsDevice',
  readIops: 'throttleReadIOPSDevice',
  writeIops: 'throttleWriteIOPSDevice',
} as const

export type BlockDeviceLimits = Partial<
  Record<(typeof BLOCK_IO_LISTS)[BlockDeviceLimit['kind']], object[]>
>

/** A device cgroup rule. Later rules take precedence. */
export interface DeviceRule {
  readonly allow: boolean
  readonly type?: string
  readonly major?: number
  readonly minor?: number
  readonly access: string
}

/** Entries of /dev that are private to each container. */
const PRIVATE_ENTRIES: ReadonlySet<string> = new Set(['pts', 'shm', 'fd', 'mqueue', 'console'])

/**
 * Looks up the requested devices.
 * @throws INVALID_ARGUMENT if a device does not exist
 */
export async function resolveDevices(
  settings: StandaloneSettings,
  context: DeviceContext = { user: ROOT, mounts: [] },
): Promise<ContainerDevices> {
  const { isPrivileged = false, devices = [], deviceRules = [] } = settings
  const fixed = cdiGrants(context)
  const mirrored: GrantedDevice[] = []
  const directories: DeviceMapping[] = []
  const mounts: OciMount[] = []
  for (const mapping of devices.filter(({ source }) => !isCdiName(source))) {
    const found = await requireDevices(mapping)
    const grants = found.map(({ node }) => ({ node, access: mapping.access }))
    if (canMirror(mapping, found)) {
      directories.push({ ...mapping, target: resolve('/', mapping.target) })
      mirrored.push(...grants)
    } else fixed.push(...grants)
    for (const terminal of found.filter(isPseudoTerminal))
      mounts.push(await terminalMount(terminal))
  }
  const all = isPrivileged ? await listDevices({ source: '/dev', target: '/dev', access: '' }) : []
  // Of several devices at one path, the last one wins.
  const nodes = new Map([...all, ...mirrored, ...fixed].map(({ node }) => [node.path, node]))
  for (const { destination } of mounts) nodes.delete(destination)
  const rules = [
    ...(isPrivileged ? [{ allow: true, access: 'rwm' }] : []),
    ...fixed.filter(({ access }) => access !== '').map(ruleFor),
    ...deviceRules.flatMap(parseRule),
  ]
  const mirror = {
    directories,
    granted: mirrored,
    fixedRules: isPrivileged ? undefined : rules,
    reservedPaths: reservedPaths(context, fixed),
  }
  return {
    nodes: [...nodes.values()],
    mounts,
    rules: [...rules, ...mirrored.map(ruleFor)],
    limits: await resolveBlockLimits(settings.limits?.blockDevices ?? []),
    ...(directories.length > 0 && { mirror }),
  }
}

function reservedPaths({ mounts }: DeviceContext, fixed: readonly GrantedDevice[]): string[] {
  const binds = mounts.filter(({ type }) => type === 'bind')
  return [...binds.map(({ destination }) => destination), ...fixed.map(({ node }) => node.path)]
}

function cdiGrants({ edits, user }: DeviceContext): GrantedDevice[] {
  return (edits?.nodes ?? []).map(({ hostPath: _hostPath, access, uid, gid, ...node }) => {
    return { node: { ...node, uid: uid ?? user.uid, gid: gid ?? user.gid }, access }
  })
}

/** A directory outside /dev could be too large to poll, and a pseudo-terminal needs a mount. */
function canMirror({ source }: DeviceMapping, found: readonly HostDevice[]): boolean {
  const isDirectory = found.every((device) => device.source !== source)
  return isDirectory && isAtOrBelow(source, '/dev') && !found.some(isPseudoTerminal)
}

export function ruleFor({ node: { type, major, minor }, access }: GrantedDevice): DeviceRule {
  return { allow: true, type, major, minor, access }
}

/** Device numbers can change when the machine boots, so they are looked up at every start. */
async function resolveBlockLimits(limits: readonly BlockDeviceLimit[]): Promise<BlockDeviceLimits> {
  const lists: BlockDeviceLimits = {}
  for (const { kind, path, value } of limits) {
    const { major, minor } = await findDisk(path)
    // 0 means no limit, which cgroup v2 spells differently.
    if (value === 0) continue
    const list = (lists[BLOCK_IO_LISTS[kind]] ??= [])
    list.push({ major, minor, [kind === 'weight' ? 'weight' : 'rate']: value })
  }
  return lists
}

/** The kernel limits only whole disks, and reports "no such device" for anything else. */
async function findDisk(path: string): Promise<DeviceNode> {
  const refuse = (reason: string): SwarmError =>
    invalidArgument(`block I/O limit for ${path}: ${reason}`)
  if (!existsSync(path)) throw refuse('no such device; lsblk lists the disks of the node')
  const node = toDeviceNode(path, await stat(path))
  if (node?.type !== 'b') throw refuse('not a block device; lsblk lists the disks of the node')
  if (existsSync(`/sys/dev/block/${node.major}:${node.minor}/partition`)) {
    throw refuse('this is a partition; name the whole disk instead')
  }
  return node
}

/** Returns the devices at a mapping's source, following links, or the reason why there are none. */
export async function findDevices(mapping: DeviceMapping): Promise<HostDevice[] | string> {
  const { source, target } = mapping
  try {
    const stats = await stat(source)
    if (stats.isDirectory()) return await listDevices(mapping)
    const node = toDeviceNode(resolve('/', target), stats)
    return node === undefined ? 'not a device node' : [{ source, stats, node }]
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR', 'ELOOP')) throw error
    return 'no such file or directory'
  }
}

async function requireDevices(mapping: DeviceMapping): Promise<HostDevice[]> {
  const found = await findDevices(mapping)
  if (typeof found !== 'string') return found
  const subject = `custom device "${mapping.source}"`
  throw invalidArgument(`error gathering device information while adding ${subject}: ${found}`)
}

async function listDevices({ source, target, access }: DeviceMapping): Promise<HostDevice[]> {
  const devices: HostDevice[] = []
  for (const entry of await readdir(source, { withFileTypes: true })) {
    const isCandidate = entry.isDirectory() || entry.isCharacterDevice() || entry.isBlockDevice()
    if (!isCandidate || PRIVATE_ENTRIES.has(entry.name)) continue
    const child = { source: join(source, entry.name), target: join(target, entry.name), access }
    const found = await findDevices(child)
    // A device may be unplugged while its directory is being read.
    if (typeof found !== 'string') devices.push(...found)
  }
  return devices
}

/** Source: the kernel's `Documentation/admin-guide/devices.txt`, "Unix98 PTY slaves". */
export function isPseudoTerminal({ node: { type, major } }: HostDevice): boolean {
  return type === 'c' && major >= 136 && major <= 143
}

async function terminalMount({ source, node: { path } }: HostDevice): Promise<OciMount> {
  if (path.startsWith('/dev/pts/')) {
    const advice = `choose another path in the container, as in ${source}:/dev/ttyS0`
    throw invalidArgument(`device ${source}: /dev/pts is private; ${advice}`)
  }
  const options = ['bind', 'rprivate', 'nosuid', 'noexec']
  return { destination: path, type: 'bind', source: await realpath(source), options }
}

/** Returns undefined if the file is not a device. See makedev(3) for the device numbers. */
function toDeviceNode(path: string, { rdev, mode, uid, gid }: Stats): DeviceNode | undefined {
  const kind = mode & 0o170_000
  if (kind !== 0o060_000 && kind !== 0o020_000) return undefined
  return {
    path,
    type: kind === 0o060_000 ? 'b' : 'c',
    major: Math.floor(rdev / 2 ** 8) & 0xf_ff,
    minor: (rdev & 0xff) | (Math.floor(rdev / 2 ** 12) & 0xf_ff_00),
    fileMode: mode & 0o777,
    uid,
    gid,
  }
}

/** Parses a rule such as `c 1:3 rwm`, where `*` matches any number. */
export function parseRule(text: string): DeviceRule[] {
  const match = DEVICE_RULE.exec(text)
  if (match === null) {
    throw invalidArgument(`invalid device cgroup rule format: '${text}'`)
  }
  const [, type = 'a', major = '*', minor = '*', access = ''] = match
  // Given the type `a`, cgroup v1 ignores the numbers and the access, and allows everything.
  return (type === 'a' ? ['b', 'c'] : [type]).map((kind) => ({
    allow: true,
    type: kind,
    access,
    ...(major === '*' ? {} : { major: Number(major) }),
    ...(minor === '*' ? {} : { minor: Number(minor) }),
  }))
}
