/**
 * What a member must know before it can read its replica: who it is, where it listens, whom to
 * call. One JSON file, written whole (write, fsync, rename, fsync directory). Its presence says
 * that this node is in a swarm; a swarm directory without it is the rest of an attempt that failed.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably as writePrivateFile } from '../base/durable-file.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { isRecord } from '../identity/fields.ts'
import { readPrivateFile } from '../identity/key-file.ts'
import type { Member } from '../mesh/ports.ts'
import type { AddressesByNode } from './discovery/known-addresses.ts'
import { FORMAT_FIRST, FORMAT_NEWEST, newerFormat, releaseOf } from '../store/format.ts'

/** The swarm at the admission of a node. */
export interface AdmissionRecord {
  /** How far the replica was that decided: until a node's own is, it goes by this. */
  readonly index: number
  /** Ids of the managers. */
  readonly managers: readonly string[]
}

/** Options of the daemon as they were given: `--listen-addr` and `--advertise-addr`. */
export interface AddressOptions {
  readonly listenAddress: string
  readonly advertiseAddress: string
}

/** Durable facts of this node's membership. */
export interface MembershipRecord {
  /**
   * That of the swarm's format (`store/format.ts`): so an older release leaves the data alone that
   * it would read wrongly.
   */
  readonly version: number
  readonly nodeId: string
  readonly clusterId: string
  /** `host:port` */
  readonly listenAddress: string
  /** `host:port` */
  readonly advertiseAddress: string
  /** See `NodeAddresses`. */
  readonly awaitsAddress?: boolean
  /** `NodeAddresses.interface` */
  readonly advertiseInterface?: string
  /** See `NodeAddresses`. */
  readonly hasUnknownOrigin?: boolean
  /** The daemon's own options when this was written: another one later is a new wish. */
  readonly daemonOptions?: AddressOptions
  /** This node has had a Raft log: if there is none now, what it promised is lost. */
  readonly hasLog?: boolean
  /** Base64 of the cluster root's public key. */
  readonly rootPublicKey: string
  /** What the manager said that admitted this node; absent on the first one of a swarm. */
  readonly admission?: AdmissionRecord
  /** Members as they were when last written: hints for the first dial after a restart. */
  readonly members: readonly Member[]
  /** Where else members were reached. */
  readonly knownAddresses?: AddressesByNode
}

/** Its name in the swarm's directory. */
export const MEMBERSHIP_FILE = 'membership.json'

/**
 * The record in `directory`, or undefined when this node is in no swarm.
 * @throws STORAGE_CORRUPT, NEWER_FORMAT
 */
export async function readMembership(directory: string): Promise<MembershipRecord | undefined> {
  const path = join(directory, MEMBERSHIP_FILE)
  const bytes = await readPrivateFile(path)
  if (bytes === undefined) return undefined
  try {
    return decodeMembership(JSON.parse(new TextDecoder().decode(bytes)))
  } catch (error) {
    if (isSwarmError(error, 'NEWER_FORMAT')) throw error
    throw new SwarmError('STORAGE_CORRUPT', `membership file ${path}: damaged`, { cause: error })
  }
}

/** Writes the record durably. @throws STORAGE_FULL, INTERNAL */
export async function writeMembership(directory: string, record: MembershipRecord): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 })
  const { version } = record
  const release = version === FORMAT_FIRST ? undefined : releaseOf(version)
  const text = `${JSON.stringify({ ...record, release }, undefined, 2)}\n`
  await writePrivateFile(join(directory, MEMBERSHIP_FILE), new TextEncoder().encode(text))
}

/** @throws Error naming the member that is not as this version writes it */
function decodeMembership(value: unknown): MembershipRecord {
  if (!isRecord(value)) throw new Error('not an object')
  const { version } = value
  if (typeof version !== 'number') throw new Error('version is missing')
  if (version > FORMAT_NEWEST) throw newerFormat('membership file', value['release'])
  const members: unknown = value['members']
  if (!Array.isArray(members)) throw new Error('members is not a list')
  return {
    version,
    nodeId: textOf(value, 'nodeId'),
    clusterId: textOf(value, 'clusterId'),
    listenAddress: textOf(value, 'listenAddress'),
    advertiseAddress: textOf(value, 'advertiseAddress'),
    ...(value['awaitsAddress'] === true ? { awaitsAddress: true } : {}),
    ...(value['hasUnknownOrigin'] === true ? { hasUnknownOrigin: true } : {}),
    ...(value['hasLog'] === true ? { hasLog: true } : {}),
    rootPublicKey: textOf(value, 'rootPublicKey'),
    ...withoutUndefined({
      admission: decodeAdmission(value['admission']),
      advertiseInterface: maybeText(value, 'advertiseInterface'),
      daemonOptions: decodeOptions(value['daemonOptions']),
      knownAddresses: decodeKnown(value['knownAddresses']),
    }),
    members: members.map(decodeMember),
  }
}

function decodeOptions(value: unknown): AddressOptions | undefined {
  if (value === undefined) return undefined
  const { listenAddress, advertiseAddress } = isRecord(value) ? value : {}
  if (typeof listenAddress !== 'string' || typeof advertiseAddress !== 'string') {
    throw new Error('daemonOptions are damaged')
  }
  return { listenAddress, advertiseAddress }
}

function decodeKnown(value: unknown): AddressesByNode | undefined {
  if (value === undefined) return undefined
  if (!isRecord(value)) throw new Error('knownAddresses are damaged')
  return Object.fromEntries(Object.entries(value).map(([id, known]) => [id, addressList(known)]))
}

function addressList(value: unknown): readonly string[] {
  if (Array.isArray(value) && value.every((one) => typeof one === 'string')) return value
  throw new Error('addresses of a member are not a list of strings')
}

function decodeAdmission(value: unknown): AdmissionRecord | undefined {
  if (value === undefined) return undefined
  const { index, managers } = isRecord(value) ? value : {}
  if (typeof index !== 'number' || !Array.isArray(managers)) throw new Error('admission is damaged')
  return { index, managers: managers.map(String) }
}

function decodeMember(value: unknown): Member {
  if (!isRecord(value)) throw new Error('a member is not an object')
  const addresses = addressList(value['addresses'])
  return { nodeId: textOf(value, 'nodeId'), peerId: textOf(value, 'peerId'), addresses }
}

function maybeText(value: Readonly<Record<string, unknown>>, name: string): string | undefined {
  return value[name] === undefined ? undefined : textOf(value, name)
}

function textOf(value: Readonly<Record<string, unknown>>, name: string): string {
  const found = value[name]
  if (typeof found !== 'string' || found === '') throw new Error(`${name} is missing`)
  return found
}
