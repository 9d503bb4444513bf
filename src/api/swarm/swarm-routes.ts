/** `/swarm*`: forming, joining and leaving a swarm, its settings and its join tokens. */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { assertSpecSize } from '../../control/commands/entry-size.ts'
import { assertPools } from '../../control/allocator/network-range.ts'
import { DATA_PATH_PORT, swarmJson, withDefaults } from './swarm-json.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents, InitRequest } from '../ports.ts'
import { empty, json, errorJson } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { flag, jsonBody, versionParameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import {
  decodeClusterSpec,
  decodeInit,
  decodeJoin,
  decodeJoinTokenRequest,
  decodeUnlock,
} from './swarm-schema.ts'
import type { InitBody } from './swarm-schema.ts'
import type { ClusterSpec } from '../../store/specs/spec.ts'

/**
 * What the docker CLI sends when the user named no listen address. It cannot leave the member out,
 * so this text means "the daemon's own".
 */
const DOCKER_LISTEN_DEFAULT = '0.0.0.0:2377'

/** Docker sends 24 when the user named no subnet size. */
const SUBNET_SIZE_DEFAULT = 24

/** Routes of the swarm itself. */
export function swarmRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/swarm', 'look', () => inspect(components)),
    route('POST', '/swarm/init', 'change', (request) => init(components, request)),
    route('POST', '/swarm/join', 'change', (request) => join(components, request)),
    route('POST', '/swarm/leave', 'change', (request) => leave(components, request)),
    route('POST', '/swarm/update', 'change', (request) => update(components, request)),
    route('POST', '/skein/swarm/join-tokens', 'change', (request) =>
      onceToken(components, request),
    ),
    route('POST', '/skein/swarm/upgrade', 'change', (request) => upgrade(components, request)),
    route('GET', '/swarm/unlockkey', 'look', async () => {
      requireManager(components)
      return json({ UnlockKey: await components.swarm.management.unlockKey() })
    }),
    route('POST', '/swarm/unlock', 'change', async (request) => {
      const { UnlockKey: text } = decodeUnlock(await jsonBody(request))
      try {
        await components.swarm.unlock(text)
      } catch (error) {
        const isWrong = isSwarmError(error) && error.code === 'INVALID_ARGUMENT'
        // Docker's status for a wrong key.
        if (isWrong) return errorJson(401, error.message)
        throw error
      }
      return empty()
    }),
  ]
}

async function inspect(components: ApiComponents): Promise<Reply> {
  const { store } = requireManager(components)
  const cluster = store.cluster()
  if (cluster === undefined)
    throw new SwarmError('NO_LEADER', 'cluster: this manager is still catching up; try again')
  return json(swarmJson(cluster, await components.swarm.management.joinTokens()))
}

async function init(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const body = decodeInit(await jsonBody(request))
  assertDataPath(body)
  assertAuthority(body.Spec ?? {}, {})
  const asked = initRequest(body)
  assertPools(asked.addressPools, asked.subnetSize)
  assertSpecSize('swarm', body.Spec ?? {})
  const nodeId = await components.swarm.init(asked, request.requester)
  if (isLocking(asked.spec)) await components.swarm.management.newUnlockKey(request.requester)
  return json(nodeId)
}

/** Ports that Docker takes for the tunnels. */
const DATA_PATH_PORT_MIN = 1_024
const DATA_PATH_PORT_MAX = 49_151

/** Between nodes, containers' traffic goes where the swarm's goes. */
function assertDataPath(body: {
  readonly AdvertiseAddr: string
  readonly DataPathAddr: string
  readonly DataPathPort?: number
}): void {
  const { DataPathAddr: address, DataPathPort: port = 0, AdvertiseAddr: advertised } = body
  if (address !== '' && address !== advertised.replace(/:\d+$/, '')) {
    const why = "containers' traffic goes between the addresses that nodes advertise"
    const message = `--data-path-addr ${address} is not supported: ${why}; use --advertise-addr`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if (port !== 0 && (port < DATA_PATH_PORT_MIN || port > DATA_PATH_PORT_MAX)) {
    const range = `${DATA_PATH_PORT_MIN} and ${DATA_PATH_PORT_MAX}`
    throw new SwarmError('INVALID_ARGUMENT', `Datapath port number must be between ${range}`)
  }
}

function initRequest(body: InitBody): InitRequest {
  return {
    listenAddress: listenAddress(body.ListenAddr),
    advertiseAddress: body.AdvertiseAddr,
    forceNewCluster: body.ForceNewCluster,
    availability: body.Availability === '' ? 'active' : body.Availability,
    spec: withDefaults({
      ...body.Spec,
      ...(body.AutoLockManagers ? { EncryptionConfig: { AutoLockManagers: true } } : {}),
    }),
    addressPools: body.DefaultAddrPool,
    subnetSize: body.SubnetSize === 0 ? SUBNET_SIZE_DEFAULT : body.SubnetSize,
    ...([0, DATA_PATH_PORT].includes(body.DataPathPort) ? {} : { dataPathPort: body.DataPathPort }),
  }
}

async function join(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const body = decodeJoin(await jsonBody(request))
  assertDataPath(body)
  await components.swarm.join({
    listenAddress: listenAddress(body.ListenAddr),
    advertiseAddress: body.AdvertiseAddr,
    remoteAddresses: body.RemoteAddrs,
    token: body.JoinToken,
    availability: body.Availability === '' ? 'active' : body.Availability,
  })
  return empty()
}

function listenAddress(given: string): string {
  return given === DOCKER_LISTEN_DEFAULT ? '' : given
}

/** Docker answers 503, not 400, to a manager that leaves without force. */
async function leave(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  try {
    await components.swarm.leave({ force: flag(request, 'force') }, request.requester)
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return errorJson(503, error.message)
    throw error
  }
  return empty()
}

async function update(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store } = requireManager(components)
  const version = versionParameter(request, 'swarm')
  const spec = withDefaults(decodeClusterSpec(await jsonBody(request)))
  const cluster = store.cluster()
  if (cluster === undefined)
    throw new SwarmError('NO_LEADER', 'cluster: this manager is still catching up; try again')
  assertSpecSize('swarm', spec, cluster.spec)
  assertAuthority(spec, cluster.spec)
  await components.swarm.management.update({ spec, version }, request.requester)
  if (forcedRotations(spec) > forcedRotations(cluster.spec)) {
    await components.swarm.management.rotateRoot(request.requester)
  }
  if (isLocking(spec) !== isLocking(cluster.spec) || flag(request, 'rotateManagerUnlockKey')) {
    await components.swarm.management.newUnlockKey(request.requester)
  }
  const rotate = {
    worker: flag(request, 'rotateWorkerToken'),
    manager: flag(request, 'rotateManagerToken'),
  }
  if (rotate.worker || rotate.manager)
    await components.swarm.management.rotateJoinTokens(rotate, request.requester)
  return empty()
}

/**
 * Refuses what would leave the swarm's root key where the user does not want it; what an older
 * release took may stay. @throws UNIMPLEMENTED
 */
function assertAuthority(spec: Partial<ClusterSpec>, before: Partial<ClusterSpec>): void {
  for (const [member, what] of FOREIGN_AUTHORITY) {
    const wanted = spec.CAConfig?.[member] ?? ''
    if (wanted.length === 0 || isDeepStrictEqual(wanted, before.CAConfig?.[member])) continue
    const message = `swarm: ${what} is not supported: the swarm's own root key certifies nodes`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
}

const FOREIGN_AUTHORITY = [
  ['ExternalCAs', 'an external CA'],
  ['SigningCACert', "a CA certificate of one's own"],
  ['SigningCAKey', "a CA key of one's own"],
] as const

function isLocking(spec: ClusterSpec | undefined): boolean {
  return spec?.EncryptionConfig?.AutoLockManagers === true
}

/** A counter: whoever raises it wants a new root key. */
function forcedRotations({ CAConfig }: ClusterSpec): number {
  return CAConfig?.ForceRotate ?? 0
}

/** Not Docker's: a token that admits one node. */
async function onceToken(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  requireManager(components)
  const { Role: role } = decodeJoinTokenRequest(await jsonBody(request))
  return json({ Token: await components.swarm.management.onceToken(role, request.requester) }, 201)
}

/** Not Docker's: the swarm uses all that this release has. */
async function upgrade(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  requireManager(components)
  const { release, without } = await components.swarm.management.upgrade(
    { force: flag(request, 'force') },
    request.requester,
  )
  return json({ Release: release, Without: without })
}
