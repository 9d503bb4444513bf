/**
 * Converts the host devices that a container may use to their OCI form. Follows the behaviour of
 * moby's `oci/devices_linux.go`.
 */
import { readdir, stat } from 'node:fs/promises'
import { existsSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { join, resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type {
  BlockDeviceLimit,
  DeviceMapping,
  StandaloneSettings,
} from '../standalone-container.ts'
import { hasErrno } from '../../base/json-file.ts'

/** A device node in a container's /dev. */
interface DeviceNode {
  readonly path: string
  readonly type: 'b' | 'c'
  readonly major: number
  readonly minor: number
  readonly fileMode: number
  readonly uid: number
  readonly gid: number
}

/** The devices that a container may use in addition to the default ones. */
export interface ContainerDevices {
  readonly nodes: readonly DeviceNode[]
  readonly rules: readonly DeviceRule[]
  readonly limits?: BlockDeviceLimits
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
interface DeviceRule {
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
export async function resolveDevices(settings: StandaloneSettings = {}): Promise<ContainerDevices> {
  const { isPrivileged = false, devices = [], deviceRules = [] } = settings
  const allDevices = { source: '/dev', target: '/dev', access: 'rwm' }
  const nodes: DeviceNode[] = []
  const rules: DeviceRule[] = []
  if (isPrivileged) {
    nodes.push(...(await listDeviceNodes(allDevices)))
    rules.push({ allow: true, access: 'rwm' })
  }
  for (const mapping of devices) {
    const found = await resolveNodes(mapping)
    const isNew = ({ path }: DeviceNode): boolean => nodes.every((node) => node.path !== path)
    nodes.push(...found.filter(isNew))
    const { access } = mapping
    rules.push(
      ...found.map(({ type, major, minor }) => ({ allow: true, type, major, minor, access })),
    )
  }
  const limits = await resolveBlockLimits(settings.limits?.blockDevices ?? [])
  return { nodes, rules: [...rules, ...deviceRules.map(parseRule)], limits }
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
    new SwarmError('INVALID_ARGUMENT', `block I/O limit for ${path}: ${reason}`)
  if (!existsSync(path)) throw refuse('no such device; lsblk lists the disks of the node')
  const node = toDeviceNode(path, await stat(path))
  if (node?.type !== 'b') throw refuse('not a block device; lsblk lists the disks of the node')
  if (existsSync(`/sys/dev/block/${node.major}:${node.minor}/partition`)) {
    throw refuse('this is a partition; name the whole disk instead')
  }
  return node
}

async function resolveNodes(mapping: DeviceMapping): Promise<DeviceNode[]> {
  const { source, target } = mapping
  let problem = 'not a device node'
  try {
    const found = await stat(source)
    if (found.isDirectory()) return await listDeviceNodes(mapping)
    const node = toDeviceNode(resolve('/', target), found)
    if (node !== undefined) return [node]
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR')) throw error
    problem = 'no such file or directory'
  }
  const message = `error gathering device information while adding custom device "${source}"`
  throw new SwarmError('INVALID_ARGUMENT', `${message}: ${problem}`)
}

async function listDeviceNodes({ source, target, access }: DeviceMapping): Promise<DeviceNode[]> {
  const nodes: DeviceNode[] = []
  for (const entry of await readdir(source, { withFileTypes: true })) {
    const child = { source: join(source, entry.name), target: join(target, entry.name), access }
    if (entry.isDirectory()) {
      if (!PRIVATE_ENTRIES.has(entry.name)) nodes.push(...(await listDeviceNodes(child)))
    } else if (entry.isCharacterDevice() || entry.isBlockDevice()) {
      const node = toDeviceNode(child.target, await stat(child.source))
      if (node !== undefined && !PRIVATE_ENTRIES.has(entry.name)) nodes.push(node)
    }
  }
  return nodes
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
function parseRule(text: string): DeviceRule {
  const match = /^([abc]) (\d+|\*):(\d+|\*) ([rwm]{1,3})$/.exec(text)
  if (match === null) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid device cgroup rule format: '${text}'`)
  }
  const [, type = 'a', major = '*', minor = '*', access = ''] = match
  return {
    allow: true,
    type,
    access,
    ...(major === '*' ? {} : { major: Number(major) }),
    ...(minor === '*' ? {} : { minor: Number(minor) }),
  }
}
