/**
 * The `/swarm*` routes: creating, joining and leaving a swarm, its settings and its join tokens.
 */
import { isDeepStrictEqual } from 'node:util'
import { lookalikeWarnings } from '../../base/suggestions.ts'
import { isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { assertSpecSize } from '../../control/model/entry-size.ts'
import { assertValidPools } from '../../control/allocator/network-range.ts'
import { features, requiredFormat } from '../../store/features.ts'
import { changesBackups } from '../../store/specs/backup-labels.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import { DATA_PATH_PORT, DEFAULT_SUBNET_SIZE, swarmJson, withDefaults } from './swarm-json.ts'
import { requireManager, requireWriter, type ManagerComponents } from '../access/manager.ts'
import type { InitRequest } from '../../cluster/interfaces.ts'
import { empty, json, errorJson, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, versionParameter, type ApiRequest } from '../../http/request.ts'
import { route, skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'
import {
  clusterSpec,
  initBody,
  joinBody,
  joinTokenRequest,
  unlockBody,
  type InitBody,
} from './swarm-schema.ts'
import { tokenRoutes } from './token-routes.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { decode } from '../../http/decode.ts'

/**
 * The docker CLI sends this if the user gives no listen address. The CLI cannot omit the field, so
 * Skein treats this value as "use the daemon's own listen address".
 */
const DOCKER_DEFAULT_LISTEN_ADDRESS = '0.0.0.0:2377'

export function swarmRoutes(components: ManagerComponents): readonly Route[] {
  return [
    route('GET', '/swarm', 'read', () => inspect(components)),
    route('POST', '/swarm/init', 'change', (request) => init(components, request)),
    route('POST', '/swarm/join', 'change', (request) => join(components, request)),
    route('POST', '/swarm/leave', 'change', (request) => leave(components, request)),
    route('POST', '/swarm/update', 'change', (request) => update(components, request)),
    skeinRoute('POST /skein/swarm/join-tokens', 'change', (request) =>
      createOneTimeToken(components, request),
    ),
    ...tokenRoutes(components),
    skeinRoute('POST /skein/swarm/upgrade', 'change', (request) => upgrade(components, request)),
    route('GET', '/swarm/unlockkey', 'read', async () => {
      requireManager(components)
      return json({ UnlockKey: await components.swarm.management.unlockKey() })
    }),
    route('POST', '/swarm/unlock', 'change', async (request) => {
      const { UnlockKey: text } = decode(unlockBody, await jsonBody(request))
      try {
        await components.swarm.unlock(text)
      } catch (error) {
        const isWrongKey = isSwarmError(error) && error.code === 'INVALID_ARGUMENT'
        // Docker's status for a wrong key.
        if (isWrongKey) return errorJson(401, error.message)
        throw error
      }
      return empty()
    }),
  ]
}

async function inspect(components: ManagerComponents): Promise<Reply> {
  return json(swarmJson(requireCluster(components), await components.swarm.management.joinTokens()))
}

function requireCluster(components: ManagerComponents): Cluster {
  const cluster = requireManager(components).store.cluster()
  if (cluster !== undefined) return cluster
  throw new SwarmError('NO_LEADER', 'cluster: this manager is still catching up; try again')
}

/** Docker's clients do not know these settings and leave them out, which must not reset them. */
const SKEIN_SETTINGS = [
  { name: 'Offline', flag: '--offline', feature: 'offlineSetting' },
  { name: 'WaitForVolumes', flag: '--wait-for-volumes', feature: 'volumeIdentities' },
  { name: 'Managers', flag: '--managers', feature: 'managerRepair' },
  { name: 'ManagerTimeout', flag: '--manager-timeout', feature: 'managerRepair' },
] as const

async function init(components: ManagerComponents, request: ApiRequest): Promise<Reply> {
  const body = decode(initBody, await jsonBody(request))
  assertDataPath(body)
  assertBuiltInCa(body.Spec ?? {}, {})
  const options = initRequest(body)
  assertValidPools(options.addressPools, options.subnetSize)
  assertSpecSize('swarm', body.Spec ?? {})
  if (body.ForceNewCluster && components.swarm.status().state !== 'inactive')
    return json(await forceNewCluster(components, request, body))
  const nodeId = await components.swarm.init(options, request.requester)
  if (isAutolockEnabled(options.spec))
    await components.swarm.management.newUnlockKey(request.requester)
  return json(nodeId)
}

/** Forces a new cluster, and then applies the settings that the request contains. */
async function forceNewCluster(
  components: ManagerComponents,
  request: ApiRequest,
  body: InitBody,
): Promise<string> {
  const forced = await import('./forced-cluster.ts')
  // These may need a newer format, which cannot be checked without a quorum.
  const setting = SKEIN_SETTINGS.find(({ name }) => body.Spec?.[name] !== undefined)
  if (setting !== undefined) {
    const problem = `${setting.flag} cannot be used with --force-new-cluster`
    throw invalidArgument(`${problem}; set it afterwards with "skein swarm update"`)
  }
  forced.assertSameNetwork(body, components.context()?.store.cluster())
  const nodeId = await components.swarm.init(initRequest(body), request.requester)
  try {
    const cluster = requireCluster(components)
    const requested = forced.mergedSpec(cluster.spec, body)
    if (requested !== undefined)
      await applySpec(components, request, { requested, version: versionOfSpec(cluster) })
    await forced.applyAvailability(components, request, { nodeId, body })
  } catch (error) {
    if (!isSwarmError(error)) throw error
    const problem = 'swarm: the new cluster was forced, but not all options were applied'
    throw new SwarmError(error.code, `${problem}: ${error.message}`, { cause: error })
  }
  return nodeId
}

/** The range of data path ports that Docker accepts. */
const DATA_PATH_PORT_MIN = 1_024
const DATA_PATH_PORT_MAX = 49_151

/**
 * Validates the data path options. A separate address is rejected, because container traffic
 * between nodes always uses the same addresses as swarm traffic.
 */
function assertDataPath(body: {
  readonly AdvertiseAddr: string
  readonly DataPathAddr: string
  readonly DataPathPort?: number
}): void {
  const { DataPathAddr: address, DataPathPort: port = 0, AdvertiseAddr: advertised } = body
  if (address !== '' && address !== advertised.replace(/:\d+$/, '')) {
    const reason = 'container traffic uses the addresses that nodes advertise'
    const message = `--data-path-addr ${address} is not supported: ${reason}; use --advertise-addr`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if (port !== 0 && (port < DATA_PATH_PORT_MIN || port > DATA_PATH_PORT_MAX)) {
    const range = `${DATA_PATH_PORT_MIN} and ${DATA_PATH_PORT_MAX}`
    throw invalidArgument(`Datapath port number must be between ${range}`)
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
    subnetSize: body.SubnetSize === 0 ? DEFAULT_SUBNET_SIZE : body.SubnetSize,
    ...([0, DATA_PATH_PORT].includes(body.DataPathPort) ? {} : { dataPathPort: body.DataPathPort }),
  }
}

async function join(components: ManagerComponents, request: ApiRequest): Promise<Reply> {
  const body = decode(joinBody, await jsonBody(request))
  assertDataPath(body)
  await components.swarm.join({
    listenAddress: listenAddress(body.ListenAddr),
    advertiseAddress: body.AdvertiseAddr,
    remoteAddresses: body.RemoteAddrs,
    token: body.JoinToken,
    availability: body.Availability === '' ? 'active' : body.Availability,
  })
  const nodes = components.context()?.store.list('nodes') ?? []
  const self = nodes.find(({ id }) => id === components.swarm.status().nodeId)
  const others = nodes.filter((node) => node !== self).map((node) => node.description.hostname)
  const Warnings = lookalikeWarnings('host name', self?.description.hostname ?? '', others)
  return Warnings.length > 0 ? json({ Warnings }) : empty()
}

function listenAddress(address: string): string {
  return address === DOCKER_DEFAULT_LISTEN_ADDRESS ? '' : address
}

/**
 * Leaves the swarm. Like Docker, it returns 503 rather than 400 if a manager tries to leave without
 * force.
 */
async function leave(components: ManagerComponents, request: ApiRequest): Promise<Reply> {
  try {
    await components.swarm.leave({ force: flag(request, 'force') }, request.requester)
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return errorJson(503, error.message)
    throw error
  }
  return empty()
}

async function update(components: ManagerComponents, request: ApiRequest): Promise<Reply> {
  requireManager(components)
  const version = versionParameter(request, 'swarm')
  const requested = withDefaults(decode(clusterSpec, await jsonBody(request)))
  const Warnings = await applySpec(components, request, { requested, version })
  const rotate = {
    worker: flag(request, 'rotateWorkerToken'),
    manager: flag(request, 'rotateManagerToken'),
  }
  if (rotate.worker || rotate.manager)
    await components.swarm.management.rotateJoinTokens(rotate, request.requester)
  return Warnings.length > 0 ? json({ Warnings }) : empty()
}

/** Stores the settings, and replaces the keys that depend on them. Resolves to warnings. */
async function applySpec(
  components: ManagerComponents,
  request: ApiRequest,
  { requested, version }: { readonly requested: ClusterSpec; readonly version: number },
): Promise<readonly string[]> {
  const { store } = requireManager(components)
  const cluster = requireCluster(components)
  const spec = { ...requested }
  const enabled = SKEIN_SETTINGS.filter(({ name }) => requested[name] ?? cluster.spec[name])
  for (const { name } of SKEIN_SETTINGS) delete spec[name]
  for (const { name } of enabled)
    Object.assign(spec, { [name]: requested[name] ?? cluster.spec[name] })
  assertSpecSize('swarm', spec, cluster.spec)
  assertBuiltInCa(spec, cluster.spec)
  for (const { feature } of enabled.filter((setting) => !features(store)[setting.feature])) {
    // This proposal is rejected with an error that names the nodes to upgrade.
    const minimumFormat = requiredFormat(feature)
    await requireWriter(components, request, { minimumFormat }).propose([])
  }
  let Warnings: readonly string[] = []
  if (changesBackups(spec.Labels, cluster.spec.Labels)) {
    const minimumFormat = requiredFormat('scheduledBackups')
    if (!features(store).scheduledBackups)
      await requireWriter(components, request, { minimumFormat }).propose([])
    const { checkStateBackups } = await import('../backups/backup-checks.ts')
    Warnings = await checkStateBackups(store, spec.Labels)
  }
  await components.swarm.management.update({ spec, version }, request.requester)
  if (forceRotateCounter(spec) > forceRotateCounter(cluster.spec)) {
    await components.swarm.management.rotateRoot(request.requester)
  }
  if (
    isAutolockEnabled(spec) !== isAutolockEnabled(cluster.spec) ||
    flag(request, 'rotateManagerUnlockKey')
  ) {
    await components.swarm.management.newUnlockKey(request.requester)
  }
  return Warnings
}

/**
 * Rejects a custom or external CA. Silently ignoring one would mislead the user about where the
 * root key is kept. Unchanged values that an older release accepted are allowed. @throws
 * UNIMPLEMENTED
 */
function assertBuiltInCa(spec: Partial<ClusterSpec>, before: Partial<ClusterSpec>): void {
  for (const [field, feature] of CUSTOM_CA_FIELDS) {
    const value = spec.CAConfig?.[field] ?? ''
    if (value.length === 0 || isDeepStrictEqual(value, before.CAConfig?.[field])) continue
    const message = `swarm: ${feature} is not supported: the swarm's own root key certifies nodes`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
}

const CUSTOM_CA_FIELDS = [
  ['ExternalCAs', 'an external CA'],
  ['SigningCACert', 'a custom CA certificate'],
  ['SigningCAKey', 'a custom CA key'],
] as const

function isAutolockEnabled(spec: ClusterSpec | undefined): boolean {
  return spec?.EncryptionConfig?.AutoLockManagers === true
}

/** Returns the `ForceRotate` counter, which clients increment to request a new root key. */
function forceRotateCounter({ CAConfig }: ClusterSpec): number {
  return CAConfig?.ForceRotate ?? 0
}

/** A Skein extension that creates a token which admits a single node. */
async function createOneTimeToken(
  components: ManagerComponents,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/swarm/join-tokens'>> {
  requireManager(components)
  const { Role: role } = decode(joinTokenRequest, await jsonBody(request))
  return json(
    { Token: await components.swarm.management.createOneTimeToken(role, request.requester) },
    201,
  )
}

/** A Skein extension that enables all features of this release in the swarm. */
async function upgrade(
  components: ManagerComponents,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/swarm/upgrade'>> {
  requireManager(components)
  const { release, without } = await components.swarm.management.upgrade(
    { force: flag(request, 'force') },
    request.requester,
  )
  return json({ Release: release, Without: without })
}
