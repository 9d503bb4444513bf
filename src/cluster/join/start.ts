/**
 * The steps that init, join and resume share: loading the node key and the cluster keys, and
 * starting the mesh.
 */
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { loadOrCreateNodeKey, type NodeKey } from '../../identity/node-key.ts'
import {
  formatHostPort,
  isWildcard,
  listenMultiaddrs,
  buildMultiaddr,
  parseHostPort,
} from '../../mesh/addresses.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { startHost as startLibp2p } from '../../mesh/transport/host.ts'
import { interfaceOf, nodeAddresses, publishedAddresses } from '../discovery/advertise.ts'
import type { NodeAddresses } from '../discovery/advertise.ts'
import { FIRST_FORMAT, LATEST_FORMAT } from '../../store/format.ts'
import { ClusterKeys } from '../keys/cluster-keys.ts'
import type { Admission, JoinDetails } from './join-authority.ts'
import type { MemberComponents, SwarmMember } from '../member.ts'
import type { AddressOptions, MembershipRecord } from '../membership-file.ts'
import { NODE_KEY_FILE } from '../swarm-directory.ts'

export interface StartComponents extends Omit<MemberComponents, 'mesh' | 'keys' | 'keyFile'> {
  /** Starts the mesh's transport. Defaults to libp2p, which simulations replace. */
  readonly startHost?: typeof startLibp2p
}

/** The resources that a node has opened before it becomes a member. */
export interface StartContext {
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

export interface StartOptions {
  readonly addresses: NodeAddresses
  /** See `MembershipRecord`. */
  readonly daemonOptions?: AddressOptions | undefined
  /** The key that the node key is encrypted with, if it is encrypted. */
  readonly unlockKey?: Uint8Array | undefined
}

/**
 * Loads or creates the node key, and starts listening.
 * @throws UNAVAILABLE if the address is in use; LOCKED if the node key needs a different unlock key
 */
export async function openStartContext(
  components: StartComponents,
  directory: string,
  { addresses, daemonOptions, unlockKey }: StartOptions,
): Promise<StartContext> {
  const { clock, random, log, startHost } = components
  const location = { path: join(directory, NODE_KEY_FILE), unlockKey }
  const key = await loadOrCreateNodeKey(location, random)
  const keys = await ClusterKeys.open(directory, { random, self: key })
  const { createMesh } = await import('../../mesh/mesh.ts')
  const mesh = await createMesh(
    { clock, random, log, ...withoutUndefined({ startHost }) },
    {
      privateKeySeed: key.seed,
      listenAddresses: listenMultiaddrs(addresses.listen),
      announceAddresses: [buildMultiaddr(addresses.advertised)],
      format: LATEST_FORMAT,
    },
  )
  const keyFile = { ...location, seed: key.seed }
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

/** Opens the member for `record`. @throws STORAGE_CORRUPT if the record belongs to another node */
export async function openMember(
  start: StartContext,
  record: MembershipRecord,
  options: { readonly bootstrap: boolean },
): Promise<SwarmMember> {
  if (start.key.nodeId !== record.nodeId) {
    const { nodeId } = start.key
    const message = `${NODE_KEY_FILE} belongs to node ${nodeId}, but this is node ${record.nodeId}`
    throw new SwarmError('STORAGE_CORRUPT', message)
  }
  const { SwarmMember } = await import('../member.ts')
  return SwarmMember.open(start.components, {
    record,
    directory: start.directory,
    addresses: start.addresses,
    bootstrap: options.bootstrap,
  })
}

/** The Docker CLI sends this when the user specifies no listen address. */
const DOCKER_LISTEN_DEFAULT = '0.0.0.0:2377'

/**
 * Returns the node's addresses for an init or join request. The Docker CLI always sends a listen
 * address, so its default value is treated as unset and the daemon's own setting applies.
 */
export function addressesFor(request: AddressOptions, daemon: AddressOptions): NodeAddresses {
  const requested = request.listenAddress
  const isDefault = requested === '' || requested === DOCKER_LISTEN_DEFAULT
  const listen = parseHostPort(isDefault ? daemon.listenAddress : requested)
  return nodeAddresses(listen, request.advertiseAddress || daemon.advertiseAddress)
}

/** Returns the listen and advertised addresses in `record`. @throws INVALID_ARGUMENT */
export function addressesIn(record: MembershipRecord): NodeAddresses {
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
 * Applies the daemon's `options` to `record`. Options that have changed since the record was
 * written take effect. Unchanged ones do not override the arguments of `swarm init` or `swarm
 * join`.
 * @throws INVALID_ARGUMENT
 */
export function applyOptions(record: MembershipRecord, options: AddressOptions): MembershipRecord {
  const before = record.daemonOptions ?? { ...options, advertiseAddress: '' }
  const { listenAddress, advertiseAddress } = options
  const listenChanged = listenAddress !== before.listenAddress
  const advertiseChanged = advertiseAddress !== '' && advertiseAddress !== before.advertiseAddress
  const old = addressesIn(record)
  if (!listenChanged && !advertiseChanged) {
    // A record without `daemonOptions` does not say which interface had the address, if any.
    const listensOnAll = isWildcard(old.listen.host)
    const interfaceName =
      old.interface ?? (listensOnAll ? interfaceOf(old.advertised.host) : undefined)
    const isUnknown = record.daemonOptions === undefined || old.hasUnknownOrigin === true
    const hasUnknownOrigin = listensOnAll && interfaceName === undefined && isUnknown
    return withAddresses(record, { ...old, interface: interfaceName, hasUnknownOrigin }, options)
  }
  const listen = listenChanged ? parseHostPort(listenAddress) : old.listen
  if (advertiseChanged)
    return withAddresses(record, nodeAddresses(listen, advertiseAddress), options)
  const advertisesListenAddress = formatHostPort(old.advertised) === formatHostPort(old.listen)
  const hasOwnPort = old.advertised.port !== old.listen.port
  const port = hasOwnPort ? old.advertised.port : listen.port
  const advertised =
    advertisesListenAddress && !isWildcard(listen.host) ? listen : { ...old.advertised, port }
  return withAddresses(record, { ...old, listen, advertised }, options)
}

function withAddresses(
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
    listenAddress: formatHostPort(addresses.listen),
    advertiseAddress: formatHostPort(addresses.advertised),
    ...(addresses.awaitsAddress === true ? { awaitsAddress: true } : {}),
    ...(addresses.hasUnknownOrigin === true ? { hasUnknownOrigin: true } : {}),
    ...withoutUndefined({ advertiseInterface: addresses.interface }),
  }
}

/** Returns the details that this node sends about itself when it becomes a member. */
export function buildJoinDetails(
  start: StartContext,
  availability: JoinDetails['availability'],
): JoinDetails {
  return {
    ...publishedAddresses(start.addresses, start.addresses.advertised.host),
    availability,
    description: start.components.describe(),
    format: LATEST_FORMAT,
  }
}

/** Builds this node's membership record. The node is a member once the record is written. */
export function membershipRecord(
  start: StartContext,
  cluster: Pick<Admission, 'clusterId' | 'members' | 'rootPublicKey' | 'format' | 'admission'>,
): MembershipRecord {
  return {
    version: cluster.format ?? FIRST_FORMAT,
    nodeId: start.key.nodeId,
    clusterId: cluster.clusterId,
    ...addressFields(start.addresses),
    rootPublicKey: Buffer.from(cluster.rootPublicKey).toString('base64'),
    ...withoutUndefined({ admission: cluster.admission, daemonOptions: start.daemonOptions }),
    members: cluster.members,
  }
}
