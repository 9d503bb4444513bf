/**
 * The data that a member needs before it can read its replica: its identity, its listen address and
 * the peers to dial. It is one JSON file, replaced atomically (write, fsync, rename, fsync the
 * directory). The node is in a swarm if the file exists. A swarm directory without this file is
 * left over from a failed init or join.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { writeSparedFile } from '../host/files/spared-file.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { isRecord } from '../base/json.ts'
import { readPrivateFile } from '../identity/key-file.ts'
import type { Member } from '../mesh/interfaces.ts'
import type { AddressesByNode } from './discovery/known-addresses.ts'
import { FIRST_FORMAT, LATEST_FORMAT, newerFormatError, releaseOf } from '../store/format.ts'

/** The state of the swarm when a node was admitted. */
export interface AdmissionRecord {
  /**
   * The admitting manager's log index. The node relies on this record until its replica has caught
   * up to that index.
   */
  readonly index: number
  /** Node IDs of the managers. */
  readonly managers: readonly string[]
}

/** The daemon's `--listen-addr` and `--advertise-addr` options, exactly as they were given. */
export interface AddressOptions {
  readonly listenAddress: string
  readonly advertiseAddress: string
}

/** The persistent state of this node's membership. */
export interface MembershipRecord {
  /**
   * The swarm's format (`store/format.ts`). It stops an older release from opening data that it
   * would misread.
   */
  readonly version: number
  readonly nodeId: string
  readonly clusterId: string
  /** `host:port` */
  readonly listenAddress: string
  /** `host:port` */
  readonly advertiseAddress: string
  /**
   * True if the user gave no address, so the machine's current address is advertised. See
   * `NodeAddresses`.
   */
  readonly awaitsAddress?: boolean
  /** The interface whose address the user chose (`NodeAddresses.interface`). */
  readonly advertiseInterface?: string
  /** True if it is not known how the advertised address was chosen. See `NodeAddresses`. */
  readonly hasUnknownOrigin?: boolean
  /**
   * The daemon's options when this record was written. If the daemon later starts with different
   * options, those take precedence.
   */
  readonly daemonOptions?: AddressOptions
  /**
   * True once this node has had a Raft log. If the log is missing after that, the node has lost its
   * Raft state.
   */
  readonly hasLog?: boolean
  /** Base64 of the cluster root's public key. */
  readonly rootPublicKey: string
  /** Sent by the manager that admitted this node. The first node of a swarm has none. */
  readonly admission?: AdmissionRecord
  /** The members at the time of the last write. They are dialled first after a restart. */
  readonly members: readonly Member[]
  /** Other addresses at which members have been reached. */
  readonly knownAddresses?: AddressesByNode
}

/** The file's name in the swarm directory. */
export const MEMBERSHIP_FILE = 'membership.json'

/**
 * Reads the record in `directory`. Returns undefined if this node is not in a swarm.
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
  const release = version === FIRST_FORMAT ? undefined : releaseOf(version)
  const text = `${JSON.stringify({ ...record, release }, undefined, 2)}\n`
  await writeSparedFile(join(directory, MEMBERSHIP_FILE), new TextEncoder().encode(text))
}

/** @throws Error that names the invalid field */
function decodeMembership(value: unknown): MembershipRecord {
  if (!isRecord(value)) throw new Error('not an object')
  const { version } = value
  if (typeof version !== 'number') throw new Error('version is missing')
  if (version > LATEST_FORMAT) throw newerFormatError('membership file', value['release'])
  const members: unknown = value['members']
  if (!Array.isArray(members)) throw new Error('members is not a list')
  return {
    version,
    nodeId: requiredString(value, 'nodeId'),
    clusterId: requiredString(value, 'clusterId'),
    listenAddress: requiredString(value, 'listenAddress'),
    advertiseAddress: requiredString(value, 'advertiseAddress'),
    ...(value['awaitsAddress'] === true ? { awaitsAddress: true } : {}),
    ...(value['hasUnknownOrigin'] === true ? { hasUnknownOrigin: true } : {}),
    ...(value['hasLog'] === true ? { hasLog: true } : {}),
    rootPublicKey: requiredString(value, 'rootPublicKey'),
    ...withoutUndefined({
      admission: decodeAdmission(value['admission']),
      advertiseInterface: optionalString(value, 'advertiseInterface'),
      daemonOptions: decodeOptions(value['daemonOptions']),
      knownAddresses: decodeKnownAddresses(value['knownAddresses']),
    }),
    members: members.map(decodeMember),
  }
}

function decodeOptions(value: unknown): AddressOptions | undefined {
  if (value === undefined) return undefined
  const { listenAddress, advertiseAddress } = isRecord(value) ? value : {}
  if (typeof listenAddress !== 'string' || typeof advertiseAddress !== 'string') {
    throw new Error('daemonOptions is invalid')
  }
  return { listenAddress, advertiseAddress }
}

function decodeKnownAddresses(value: unknown): AddressesByNode | undefined {
  if (value === undefined) return undefined
  if (!isRecord(value)) throw new Error('knownAddresses is invalid')
  return Object.fromEntries(Object.entries(value).map(([id, known]) => [id, addressList(known)]))
}

function addressList(value: unknown): readonly string[] {
  if (Array.isArray(value) && value.every((address) => typeof address === 'string')) return value
  throw new Error('addresses of a member are not a list of strings')
}

function decodeAdmission(value: unknown): AdmissionRecord | undefined {
  if (value === undefined) return undefined
  const { index, managers } = isRecord(value) ? value : {}
  if (typeof index !== 'number' || !Array.isArray(managers)) throw new Error('admission is invalid')
  return { index, managers: managers.map(String) }
}

function decodeMember(value: unknown): Member {
  if (!isRecord(value)) throw new Error('a member is not an object')
  const addresses = addressList(value['addresses'])
  const { role } = value
  return {
    nodeId: requiredString(value, 'nodeId'),
    peerId: requiredString(value, 'peerId'),
    addresses,
    ...(role === 'manager' || role === 'worker' ? { role } : {}),
    ...withoutUndefined({ locality: optionalString(value, 'locality') }),
  }
}

function optionalString(
  value: Readonly<Record<string, unknown>>,
  name: string,
): string | undefined {
  return value[name] === undefined ? undefined : requiredString(value, name)
}

function requiredString(value: Readonly<Record<string, unknown>>, name: string): string {
  const found = value[name]
  if (typeof found !== 'string' || found === '') throw new Error(`${name} is missing`)
  return found
}
