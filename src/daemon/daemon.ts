/**
 * The composition root: builds every component, and owns the order of start and stop.
 *
 *   lock ─► log ─► executor probe ─► images ─► swarm (mesh, raft, agent, network) ─► API
 *
 * Stopped in reverse by SIGTERM or SIGINT; a second signal ends the process at once. Containers
 * outlive all of it. The only place that names the system's clock and random numbers.
 */
import { join } from 'node:path'
import { chooseExecutor } from '../runtime/choose-executor.ts'
import { openExecutor } from '../runtime/retrying-executor.ts'
import { LocalContainers } from '../containers/standalone/local-containers.ts'
import type { Executor } from '../runtime/executor.ts'
import { VolumeStore } from '../volumes/volume-store.ts'
import { startRegistryServer } from '../api/registry/registry-server.ts'
import type { RegistryServer } from '../api/registry/registry-server.ts'
import { ContainerApiServer, createApiServer } from '../api/server.ts'
import type { ApiComponents, LogReader } from '../api/ports.ts'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import type { DaemonOptions } from './options.ts'
import { Swarm } from '../cluster/swarm.ts'
import { ImageStore } from '../image/image-store.ts'
import { copyLayers } from '../image/storage/layer-copy.ts'
import type { RegistrySettings } from '../image/registry/endpoints.ts'
import type { Fetcher } from '../image/registry/registry-client.ts'
import { AddressWatch } from '../network/address-watch.ts'
import { NodeAttachableNetworks } from './adapters/network/attachable-networks.ts'
import { NodeAttachment } from './member-services.ts'
import type { AttachmentComponents } from './member-services.ts'
import { AllContainers, taskContainers } from '../containers/all-containers.ts'
import { ContainerDoor, ContainerRelay } from '../containers/container-relay.ts'
import { NodeContainerWork } from '../containers/container-operations.ts'
import { ContainerPauses } from '../containers/pauses.ts'
import { callersOf, openToGroups } from './adapters/access/callers.ts'
import { assertReadable } from './data-directory/data-version.ts'
import { lockDataDirectory } from './data-directory/data-lock.ts'
import { describeNode, hostAddresses } from './system/describe.ts'
import { DOCKER_SOCKET, linkDockerSocket } from './system/docker-socket.ts'
import { assertFreeSpace } from './data-directory/free-space.ts'
import { HostKernel } from './adapters/network/host-kernel.ts'
import { isHostStopping } from './system/host-stopping.ts'
import { ImageRates } from './adapters/image/image-rates.ts'
import { LateSocket } from './wiring/api-socket.ts'
import { SwarmImageNames } from './adapters/image/image-names.ts'
import { Keeper, callKeeper, keeperText } from '../host/keeper/keeper.ts'
import { localCallersOf } from './adapters/access/local-callers.ts'
import { openLocalNetworks } from './adapters/network/local-networks.ts'
import { MeshImagePeers } from './adapters/image/mesh-image-peers.ts'
import { openLog } from './system/open-log.ts'
import { openPortReader } from './adapters/network/open-ports.ts'
import { removeTasks } from './purge.ts'
import { reportReady } from './system/report-ready.ts'
import { LateSwarmFacts } from './adapters/latest-membership.ts'
import { loadNative } from '../host/addon.ts'
import type { NativeLoad } from '../host/addon.ts'
import { NodeVolumeFiles } from '../containers/volume-archives.ts'
import { volumeSeal } from '../volumes/option-encryption.ts'
import { LateWantedImages } from './adapters/image/required-images.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'

const system = { clock: systemClock, random: systemRandom }

/** Runs a daemon until a signal ends it. @throws what kept it from starting */
export async function runDaemon(options: DaemonOptions): Promise<void> {
  const log = openLog(options)
  const ended = Promise.withResolvers<NodeJS.Signals>()
  process.on('SIGTERM', ended.resolve)
  process.on('SIGINT', ended.resolve)
  await using running = await startNode(options, log)
  log.info({ dataDirectory: options.dataDirectory }, 'ready')
  await reportReady(log)
  const signal = await ended.promise
  log.info({ signal }, 'stopping')
  process.on('SIGTERM', () => process.exit(1))
  process.on('SIGINT', () => process.exit(1))
  await running.disposeAsync()
  log.info({}, 'stopped')
  // Whoever waits for this process to end must not wait for what was forgotten.
  const end = (): void => {
    log.warn({ left: process.getActiveResourcesInfo() }, 'ended with something open')
    process.exit()
  }
  setTimeout(end, FORGOTTEN_MS).unref()
}

/** Nothing keeps a stopped daemon longer, milliseconds. */
const FORGOTTEN_MS = 2_000

/** Starts everything in order; what started is undone in reverse when something later fails. */
async function startNode(options: DaemonOptions, log: Logger): Promise<AsyncDisposableStack> {
  const { dataDirectory } = options
  await using started = new AsyncDisposableStack()
  const link = await callKeeper(dataDirectory)
  started.defer(() => link?.destroy())
  const lock = await lockDataDirectory(dataDirectory)
  started.defer(() => lock.release())
  await assertReadable(dataDirectory)
  await assertFreeSpace(dataDirectory)
  const imageSwarm = imageSwarmOf(log, options)
  const facts = new LateSwarmFacts()
  const kernel = started.use(await HostKernel.probe({ ...system, log, swarm: facts }, options))
  const native = loadNative()
  const watched = { ...system, log, read: hostAddresses }
  const addresses = started.use(await AddressWatch.open(watched, native))
  const found = await Keeper.open({ load: native, log, link }, dataDirectory)
  const keeper = found.type === 'there' ? found.keeper : undefined
  if (found.type === 'there') started.defer(() => found.keeper.close())
  const apiSocket = new LateSocket()
  const wishes = { ...options, swarm: facts, apiSocket: apiSocket.path }
  const volumes = await openVolumes(log, dataDirectory)
  const overlays = new NodeAttachableNetworks()
  const localParts = { ...system, log, native, kernel, facts, overlays }
  const localNetworks = started.use(await openLocalNetworks(localParts, dataDirectory))
  const [executor, images] = await Promise.all([
    openExecutor({ ...system, log }, () =>
      chooseExecutor({ ...system, log, networks: kernel.taskNetworks, copyLayers }, wishes),
    ),
    ImageStore.open(
      { ...system, log, ...imageSwarm, wanted: imageSwarm.access.read },
      { directory: join(dataDirectory, 'images'), registries: registriesOf(options) },
    ),
  ])
  started.use(executor)
  started.defer(() => images.close())
  imageSwarm.names.images = images
  logChoices(log, { executor, kernel })
  const { openPorts } = openPortReader(native)
  const shared = { ...system, log, executor, images, imageSwarm, kernel, addresses, keeper }
  const alone = { ...shared, openPorts, volumes, overlays, networks: localNetworks }
  const pauses = await ContainerPauses.open({ executor, log }, dataDirectory)
  const lives = started.use(await LocalContainers.open(alone, dataDirectory))
  imageSwarm.access.lives = lives
  const parts = { ...alone, lives, pauses, localNetworks, containerDoor: new ContainerDoor() }
  const swarm = await openSwarm(options, parts, facts).finally(() => overlays.onOpened())
  started.defer(() => swarm.close())
  started.use(apiSocket)
  imageSwarm.access.swarm = swarm
  if (swarm.status().state === 'inactive') await tidyOutside(parts)
  const callers = callersOf(native, options.socketPath)
  const told = { ...apiComponents(parts, swarm, options), callers, keeper: keeperText(found) }
  const registryParts = { ...told, endpoint: images.endpoint }
  const registryEndpoint = await openRegistry(registryParts, options, native)
  if (registryEndpoint !== undefined) started.use(registryEndpoint)
  started.use(await openApi({ ...told, registryEndpoint }, options, parts))
  apiSocket.open(options.socketPath)
  return started.move()
}

/** Of a node that is in no swarm, and may have ended on its way into one or out of it. */
async function tidyOutside({ imageSwarm, kernel, localNetworks, keeper }: Parts): Promise<void> {
  keeper?.clearNames()
  await localNetworks.leaveSwarm()
  imageSwarm.names.onOutside()
  if ((await kernel.claimant()) !== undefined) await kernel.leaveOrSay()
}

function openVolumes(log: Logger, dataDirectory: string): Promise<VolumeStore> {
  const seal = volumeSeal(system, dataDirectory)
  return VolumeStore.open({ ...system, log, seal }, dataDirectory)
}

function logChoices(log: Logger, parts: Pick<Parts, 'executor' | 'kernel'>): void {
  const { name, reason, needs } = parts.executor
  log.info({ ...parts.kernel.choice }, 'balancer chosen')
  log.info({ executor: name, reason }, 'executor chosen')
  if (needs === undefined) return
  const allow = `--isolation ${needs}`
  log.warn({ allow }, 'this node takes no new services: containers do not work here')
}

async function openApi(
  components: ApiComponents,
  options: DaemonOptions,
  { keeper, containerDoor }: Pick<Parts, 'keeper' | 'containerDoor'>,
): Promise<AsyncDisposableStack> {
  await using opened = new AsyncDisposableStack()
  containerDoor.server = opened.use(new ContainerApiServer(components))
  opened.use(containerDoor)
  opened.use(await createApiServer(components, { ...options, keeper }))
  if (components.callers !== undefined) await openToGroups(options.socketPath)
  if (options.dockerSocket === true) await openDockerSocket(components.log, options)
  return opened.move()
}

async function openDockerSocket(log: Logger, { socketPath }: DaemonOptions): Promise<void> {
  const path = DOCKER_SOCKET
  const reason = await linkDockerSocket(socketPath)
  if (reason === undefined) log.info({ path }, 'programs that look for Docker find this node')
  else log.warn({ path, reason }, 'programs that look for Docker do not find this node')
}

async function openRegistry(
  components: ApiComponents & { readonly endpoint: ImageStore['endpoint'] },
  { registryListen, socketPath }: DaemonOptions,
  native: NativeLoad,
): Promise<RegistryServer | undefined> {
  if (registryListen === undefined) return undefined
  const localCallers = localCallersOf(native, socketPath)
  return await startRegistryServer({ ...components, localCallers }, registryListen)
}

function registriesOf(options: DaemonOptions): RegistrySettings {
  const { insecureRegistries: insecure = [], registryMirrors: mirrors = [] } = options
  return { insecure, mirrors }
}

/** What the image store asks of the swarm; it opens before this node is in one. */
function imageSwarmOf(
  log: Logger,
  { imageRates = [] }: DaemonOptions,
): AttachmentComponents['imageSwarm'] & {
  readonly access: LateWantedImages
  readonly fetch: Fetcher
} {
  const access = new LateWantedImages(systemClock)
  const names = new SwarmImageNames({ ...system, log })
  const rates = new ImageRates(systemClock, imageRates)
  return { peers: new MeshImagePeers(rates), names, access, fetch: rates.paced(globalThis.fetch) }
}

interface Parts extends AttachmentComponents {
  readonly images: ImageStore
  readonly addresses: AddressWatch
  readonly lives: LocalContainers
  readonly pauses: ContainerPauses
}

function openSwarm(
  options: DaemonOptions,
  parts: Parts,
  facts: LateSwarmFacts,
): Promise<NodeSwarm> {
  const { dataDirectory } = options
  const describe = describer(parts, options)
  return Swarm.open<NodeAttachment>(
    {
      ...parts,
      describe,
      onHostChange: (told) => parts.addresses.onChange(told),
      search: { isOnLink: options.discovery ?? true, seeds: options.seeds ?? [] },
      attach: (member, addresses) => {
        facts.member = member
        return NodeAttachment.start(parts, member, { dataDirectory, addresses })
      },
      abandonTasks: async (nodeId) => {
        facts.formerNodeId = nodeId
        parts.imageSwarm.names.onOutside()
        await removeTasks(parts.executor, dataDirectory)
        await parts.localNetworks.leaveSwarm()
        await parts.volumes.unmountUnused()
        await parts.kernel.leaveOrSay()
      },
      isHostStopping,
      assertSpace: () => assertFreeSpace(dataDirectory),
    },
    options,
  )
}

type NodeSwarm = Swarm<NodeAttachment>

function describer({ executor, kernel }: Parts, options: DaemonOptions): () => NodeDescription {
  const { driver, reason } = kernel.choice
  const { hostname, genericResources } = options
  const balancer = { name: driver, reason }
  const description = describeNode({ hostname, balancer }, genericResources)
  return () => ({
    ...description,
    ...(kernel.encrypts && executor.hasNetwork ? { encrypts: true } : {}),
    executor: executorFacts(executor),
    addresses: hostAddresses(),
  })
}

function executorFacts(executor: Executor): NodeDescription['executor'] {
  const { name, isolation, reason, needs, canReload } = executor
  return { name, isolation, reason, canReload, ...(needs === undefined ? {} : { needs }) }
}

function apiComponents(parts: Parts, swarm: NodeSwarm, options: DaemonOptions): ApiComponents {
  const containers = new AllContainers([
    taskContainers(() => swarm.attachment?.agent.tasks() ?? []),
    () => parts.lives.list(),
  ])
  const work = new NodeContainerWork({ ...parts, containers }, options.dataDirectory)
  return {
    ...system,
    log: parts.log,
    swarm,
    images: parts.images,
    volumes: parts.volumes,
    registries: parts.images,
    imageCommands: parts.images.commands,
    dataDirectory: options.dataDirectory,
    describe: describer(parts, options),
    logs: { read: (...asked) => memberLogs(swarm).read(...asked) },
    context: () => swarm.member?.context,
    onCommit: (listener) => swarm.onCommit(listener),
    imageRates: (options.imageRates ?? []).map(({ text }) => text),
    registryMirrors: options.registryMirrors ?? [],
    localNetworks: parts.localNetworks,
    networkFaults: () => [
      ...new Set([
        ...(swarm.attachment?.networkFaults() ?? []),
        ...parts.localNetworks.faults(),
        ...parts.kernel.faults,
      ]),
    ],
    overlayWayTo: (nodeId) => swarm.attachment?.overlayWayTo(nodeId),
    containers,
    lives: parts.lives,
    farContainers: new ContainerRelay({
      context: () => swarm.member?.context,
      mesh: () => swarm.member?.mesh,
      isManager: () => swarm.status().controlAvailable,
    }),
    work,
    volumeFiles: new NodeVolumeFiles({ ...parts, containers, work }, options.dataDirectory),
    stopTask: async (...asked) => await swarm.attachment?.agent.stopContainer(...asked),
    containerCounts: () => swarm.attachment?.agent.containerCounts() ?? { running: 0, total: 0 },
  }
}

function memberLogs(swarm: NodeSwarm): LogReader {
  if (swarm.attachment !== undefined) return swarm.attachment.logs
  throw new SwarmError('NOT_SWARM_MEMBER', 'logs: this node is in no swarm')
}
