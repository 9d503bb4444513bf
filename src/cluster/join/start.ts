/** What every way into a swarm begins with: the key, the mesh, the cluster's keys. */
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { loadOrCreateNodeKey } from '../../identity/node-key.ts'
import type { NodeKey } from '../../identity/node-key.ts'
import {
  hostPortText,
  isWildcard,
  listenMultiaddrs,
  multiaddrOf,
  parseHostPort,
} from '../../mesh/addresses.ts'
import { createMesh } from '../../mesh/mesh.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { interfaceOf, nodeAddresses, publishedAddresses } from '../discovery/advertise.ts'
import type { NodeAddresses } from '../discovery/advertise.ts'
import { FORMAT_FIRST, FORMAT_NEWEST } from '../../store/format.ts'
import { ClusterKeys } from '../keys/cluster-keys.ts'
import type { Admission, JoinerDetails } from './join-authority.ts'
import { SwarmMember } from '../member.ts'
import type { MemberComponents } from '../member.ts'
import type { AddressOptions, MembershipRecord } from '../membership-file.ts'
import { NODE_KEY_FILE } from '../swarm-directory.ts'

/** What a start is built from. */
export type StartComponents = Omit<MemberComponents, 'mesh' | 'keys' | 'keyFile'>

/** Opened and ready to become a member. */
export interface Start {
  readonly components: MemberComponents
  readonly key: NodeKey
  readonly mesh: MeshHost
  readonly keys: ClusterKeys
  readonly addresses: NodeAddresses
  /** See `MembershipRecord`. */
  readonly daemonOptions?: AddressOptions | undefined
  /** `<data>/swarm` */
  readonly directory: string
}

/** What a start is made with. */
export interface StartOptions {
  readonly addresses: NodeAddresses
  /** See `MembershipRecord`. */
  readonly daemonOptions?: AddressOptions | undefined
  /** Under which the node's key may lie. */
  readonly unlockKey?: Uint8Array | undefined
}

/**
 * Reads or makes the node's key and listens.
 * @throws UNAVAILABLE when the address is in use, LOCKED when the key lies under another one
 */
export async function openStart(
  components: StartComponents,
  directory: string,
  { addresses, daemonOptions, unlockKey }: StartOptions,
): Promise<Start> {
  const { clock, random, log } = components
  const place = { path: join(directory, NODE_KEY_FILE), unlockKey }
  const key = await loadOrCreateNodeKey(place, random)
  const keys = await ClusterKeys.open(directory, { random, self: key })
  const mesh = await createMesh(
    { clock, random, log },
    {
      privateKeySeed: key.seed,
      listenAddresses: listenMultiaddrs(addresses.listen),
      announceAddresses: [multiaddrOf(addresses.advertised)],
      format: FORMAT_NEWEST,
    },
  )
  const keyFile = { ...place, seed: key.seed }
  return {
    components: { ...components, mesh, keys, keyFile },
    key,
    mesh,
    keys,
    addresses,
    daemonOptions,
    directory,
  }
}

/** The member of `record`. @throws STORAGE_CORRUPT when it is another node's */
export async function openMember(
  start: Start,
  record: MembershipRecord,
  options: { readonly bootstrap: boolean },
): Promise<SwarmMember> {
  if (start.key.nodeId !== record.nodeId) {
    const { nodeId } = start.key
    const message = `${NODE_KEY_FILE}: belongs to node ${nodeId}, but this is node ${record.nodeId}`
    throw new SwarmError('STORAGE_CORRUPT', message)
  }
  return SwarmMember.open(start.components, {
    record,
    directory: start.directory,
    addresses: start.addresses,
    bootstrap: options.bootstrap,
  })
}

/** The default of docker's CLI, which it sends when the user named nothing. */
const DOCKER_LISTEN_DEFAULT = '0.0.0.0:2377'

/** docker's CLI always names a listen address; its default means the daemon's own. */
export function addressesFor(request: AddressOptions, daemon: AddressOptions): NodeAddresses {
  const named = request.listenAddress
  const own = named === '' || named === DOCKER_LISTEN_DEFAULT
  const listen = parseHostPort(own ? daemon.listenAddress : named)
  return nodeAddresses(listen, request.advertiseAddress || daemon.advertiseAddress)
}

/** Where the node of `record` listens, and what it tells. @throws INVALID_ARGUMENT */
export function addressesOf(record: MembershipRecord): NodeAddresses {
  const { listenAddress, advertiseAddress, awaitsAddress = false } = record
  return {
    listen: parseHostPort(listenAddress),
    advertised: parseHostPort(advertiseAddress),
    awaitsAddress,
    interface: record.advertiseInterface,
    ...(record.hasUnknownOrigin === true ? { hasUnknownOrigin: true } : {}),
  }
}

/**
 * `record` as a daemon with `options` continues it: options that were not there when it was written
 * are new wishes; the others say nothing against what `swarm init` or `swarm join` was told.
 * @throws INVALID_ARGUMENT
 */
export function continued(record: MembershipRecord, options: AddressOptions): MembershipRecord {
  const before = record.daemonOptions ?? { ...options, advertiseAddress: '' }
  const { listenAddress, advertiseAddress } = options
  const wantsListen = listenAddress !== before.listenAddress
  const wantsAdvertise = advertiseAddress !== '' && advertiseAddress !== before.advertiseAddress
  const old = addressesOf(record)
  if (!wantsListen && !wantsAdvertise) {
    // 0.1.0 did not write down which interface had the address, or whether any had.
    const isOpen = isWildcard(old.listen.host)
    const own = old.interface ?? (isOpen ? interfaceOf(old.advertised.host) : undefined)
    const isUnknown = record.daemonOptions === undefined || old.hasUnknownOrigin === true
    const hasUnknownOrigin = isOpen && own === undefined && isUnknown
    return recordWith(record, { ...old, interface: own, hasUnknownOrigin }, options)
  }
  const listen = wantsListen ? parseHostPort(listenAddress) : old.listen
  if (wantsAdvertise) return recordWith(record, nodeAddresses(listen, advertiseAddress), options)
  const isSame = hostPortText(old.advertised) === hostPortText(old.listen)
  const hasOwnPort = old.advertised.port !== old.listen.port
  const port = hasOwnPort ? old.advertised.port : listen.port
  const advertised = isSame && !isWildcard(listen.host) ? listen : { ...old.advertised, port }
  return recordWith(record, { ...old, listen, advertised }, options)
}

function recordWith(
  record: MembershipRecord,
  addresses: NodeAddresses,
  daemonOptions: AddressOptions,
): MembershipRecord {
  const { awaitsAddress: _awaits, advertiseInterface: _interface, ...others } = record
  const { hasUnknownOrigin: _origin, ...rest } = others
  return { ...rest, ...addressFields(addresses), daemonOptions }
}

function addressFields(
  addresses: NodeAddresses,
): Pick<
  MembershipRecord,
  'listenAddress' | 'advertiseAddress' | 'awaitsAddress' | 'advertiseInterface' | 'hasUnknownOrigin'
> {
  return {
    listenAddress: hostPortText(addresses.listen),
    advertiseAddress: hostPortText(addresses.advertised),
    ...(addresses.awaitsAddress === true ? { awaitsAddress: true } : {}),
    ...(addresses.hasUnknownOrigin === true ? { hasUnknownOrigin: true } : {}),
    ...withoutUndefined({ advertiseInterface: addresses.interface }),
  }
}

/** What this node says of itself when it becomes a member. */
export function ownDetails(
  start: Start,
  availability: JoinerDetails['availability'],
): JoinerDetails {
  return {
    ...publishedAddresses(start.addresses, start.addresses.advertised.host),
    availability,
    description: start.components.describe(),
    format: FORMAT_NEWEST,
  }
}

/** The record of this node in `cluster`; once it is written, this node is a member. */
export function membershipRecord(
  start: Start,
  cluster: Pick<Admission, 'clusterId' | 'members' | 'rootPublicKey' | 'format' | 'admission'>,
): MembershipRecord {
  return {
    version: cluster.format ?? FORMAT_FIRST,
    nodeId: start.key.nodeId,
    clusterId: cluster.clusterId,
    ...addressFields(start.addresses),
    rootPublicKey: Buffer.from(cluster.rootPublicKey).toString('base64'),
    ...withoutUndefined({ admission: cluster.admission, daemonOptions: start.daemonOptions }),
    members: cluster.members,
  }
}
