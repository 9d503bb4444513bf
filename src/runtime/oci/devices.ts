/**
 * Devices of the node that a container may use, in the OCI form.
 * Source: moby `oci/devices_linux.go`, in its behaviour.
 */
import { readdir, stat } from 'node:fs/promises'
import type { Stats } from 'node:fs'
import { join, resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type { DeviceWish, LocalSettings } from '../standalone-container.ts'
import { hasErrno } from '../../base/json-file.ts'

/** A node in a container's /dev. */
interface DeviceNode {
  readonly path: string
  readonly type: 'b' | 'c'
  readonly major: number
  readonly minor: number
  readonly fileMode: number
  readonly uid: number
  readonly gid: number
}

/** What a container may do with devices, besides the few that all have. */
export interface ContainerDevices {
  readonly nodes: readonly DeviceNode[]
  readonly rules: readonly DeviceRule[]
}

/** One rule of the cgroup; later ones win. */
interface DeviceRule {
  readonly allow: boolean
  readonly type?: string
  readonly major?: number
  readonly minor?: number
  readonly access: string
}

/** Directories of /dev that each container has of its own. */
const OWN_DIRECTORIES: ReadonlySet<string> = new Set(['pts', 'shm', 'fd', 'mqueue', 'console'])

/** Looks the wanted devices up. @throws INVALID_ARGUMENT there is none like this */
export async function wantedDevices(settings: LocalSettings = {}): Promise<ContainerDevices> {
  const { isPrivileged = false, devices = [], deviceRules = [] } = settings
  const everything = { source: '/dev', target: '/dev', access: 'rwm' }
  const nodes: DeviceNode[] = []
  const rules: DeviceRule[] = []
  if (isPrivileged) {
    nodes.push(...(await nodesIn(everything)))
    rules.push({ allow: true, access: 'rwm' })
  }
  for (const wish of devices) {
    const found = await nodesOf(wish)
    const isNew = ({ path }: DeviceNode): boolean => nodes.every((node) => node.path !== path)
    nodes.push(...found.filter(isNew))
    const { access } = wish
    rules.push(
      ...found.map(({ type, major, minor }) => ({ allow: true, type, major, minor, access })),
    )
  }
  return { nodes, rules: [...rules, ...deviceRules.map(ruleOf)] }
}

async function nodesOf(wish: DeviceWish): Promise<DeviceNode[]> {
  const { source, target } = wish
  try {
    const found = await stat(source)
    if (found.isDirectory()) return await nodesIn(wish)
    const node = nodeOf(resolve('/', target), found)
    if (node !== undefined) return [node]
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR')) throw error
  }
  const message = `error gathering device information while adding custom device "${source}"`
  throw new SwarmError('INVALID_ARGUMENT', `${message}: no such device`)
}

async function nodesIn({ source, target, access }: DeviceWish): Promise<DeviceNode[]> {
  const nodes: DeviceNode[] = []
  for (const entry of await readdir(source, { withFileTypes: true })) {
    const inside = { source: join(source, entry.name), target: join(target, entry.name), access }
    if (entry.isDirectory()) {
      if (!OWN_DIRECTORIES.has(entry.name)) nodes.push(...(await nodesIn(inside)))
    } else if (entry.isCharacterDevice() || entry.isBlockDevice()) {
      const node = nodeOf(inside.target, await stat(inside.source))
      if (node !== undefined && !OWN_DIRECTORIES.has(entry.name)) nodes.push(node)
    }
  }
  return nodes
}

/** Undefined: it is no device. Source of the numbers: makedev(3). */
function nodeOf(path: string, { rdev, mode, uid, gid }: Stats): DeviceNode | undefined {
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

/** `c 1:3 rwm`, with `*` for all numbers. */
function ruleOf(text: string): DeviceRule {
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
