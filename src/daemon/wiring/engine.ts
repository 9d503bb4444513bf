/** The start-up step for everything that runs containers, with or without a swarm. */
import { join } from 'node:path'
import { DeviceReports } from '../../agent/device-reports.ts'
import type { OpenPortReader } from '../../agent/health/listening.ts'
import { allFinished } from '../../base/all-finished.ts'
import type { Logger } from '../../base/log.ts'
import { ContainerPauses } from '../../containers/pauses.ts'
import { StandaloneContainers } from '../../containers/standalone/standalone-containers.ts'
import { lazyTransport, type RegistryTraffic } from '../../image/registry/transport/fetcher.ts'
import { ImageStore } from '../../image/image-store.ts'
import type { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { Executor } from '../../runtime/executor.ts'
import { createOptionsCipher } from '../../volumes/option-encryption.ts'
import { VolumeStore } from '../../volumes/volume-store.ts'
import { SwarmImageNames } from '../../node/images/image-names.ts'
import { ImageRates } from '../../image/peers/image-rates.ts'
import { MeshImagePeers } from '../../node/images/mesh-image-peers.ts'
import { StorePullRules } from '../../node/images/pull-rules.ts'
import { RequiredImages } from '../../node/images/required-images.ts'
import { NodeAttachableNetworks } from '../../node/network/attachable-networks.ts'
import { openLocalNetworks } from '../../node/network/local-networks.ts'
import { openPortReader } from '../../node/network/open-ports.ts'
import type { ApiSocket } from './api-socket.ts'
import type { Host } from './host.ts'
import type { ProbedRuntimes } from './runtimes.ts'
import type { Startup } from './startup.ts'
import { DiskWatch } from '../../host/disk-watch.ts'
import { Reclaimer } from '../../host/reclaimer.ts'
import { PortHolders } from '../../node/network/port-holders.ts'

/** The image store and the adapters that connect it to a swarm while the node is in one. */
interface ImageComponents {
  readonly images: ImageStore
  readonly imagePeers: MeshImagePeers
  readonly imageNames: SwarmImageNames
  readonly registryTraffic: Readonly<RegistryTraffic>
}

export interface Engine extends ImageComponents {
  readonly apiSocket: ApiSocket
  readonly disk: DiskWatch
  readonly diskSpace: Reclaimer
  readonly volumes: VolumeStore
  readonly overlays: NodeAttachableNetworks
  readonly localNetworks: NodeLocalNetworks
  readonly runtimes: Runtimes
  readonly devices: DeviceReports
  readonly openPorts: OpenPortReader | undefined
  readonly portHolders: PortHolders
  readonly pauses: ContainerPauses
  readonly standaloneContainers: StandaloneContainers
}

/** Opens volumes, images, node-local networks and standalone containers. */
export async function openEngine(
  startup: Startup,
  opening: { readonly host: Promise<Host>; readonly runtimes: Promise<ProbedRuntimes> },
): Promise<Engine> {
  const { options, base, started, refs } = startup
  const { dataDirectory } = options
  const overlays = new NodeAttachableNetworks()
  const [storage, localNetworks, [host, { runtimes, apiSocket }]] = await allFinished([
    openStorage(startup),
    opening.host.then((opened) => openNetworks(startup, opened, overlays)),
    allFinished([opening.host, opening.runtimes]).then((opened) => {
      // The probes use the kernel's networks, so they must stop before those are closed.
      started.use(opened[1].probes)
      return opened
    }),
  ])
  const { disk, diskSpace, volumes, images, ...imageAdapters } = storage
  logChoices(base.log, host, runtimes.builtin)

  const { openPorts } = openPortReader(host.native)
  const pauses = await ContainerPauses.open(
    { runtimes, log: base.log, keeper: host.keeper, clock: host.deadlines.clock },
    dataDirectory,
  )
  const portHolders = new PortHolders(host, options)
  const portHolderOf = portHolders.any
  const shared = { runtimes, images, volumes, overlays, openPorts, portHolderOf, disk }
  const standaloneContainers = started.use(
    await StandaloneContainers.open(
      { ...base, ...shared, networks: localNetworks, tasks: () => refs.tasks.get()?.() ?? [] },
      dataDirectory,
    ),
  )
  refs.standaloneContainers.set(standaloneContainers)

  return {
    ...shared,
    ...imageAdapters,
    apiSocket,
    diskSpace,
    devices: new DeviceReports({ ...base, cdi: runtimes.cdi }),
    localNetworks,
    portHolders,
    pauses,
    standaloneContainers,
  }
}

async function openStorage(
  startup: Startup,
): Promise<ImageComponents & Pick<Engine, 'disk' | 'diskSpace' | 'volumes'>> {
  const { options, base, started } = startup
  const { dataDirectory } = options
  const disk = started.use(await DiskWatch.open(base, dataDirectory))
  const seal = createOptionsCipher(base, dataDirectory)
  const volumes = await VolumeStore.open({ ...base, seal }, dataDirectory)
  const diskSpace = new Reclaimer(base, dataDirectory)
  diskSpace.register(
    'partial volume copies',
    async ({ isUrgent }) => isUrgent && (await volumes.pruneInterruptedCopies()) > 0,
  )
  const imageComponents = await openImages(startup, diskSpace)
  started.use(imageComponents.images)
  const stopping = new AbortController()
  const watching = diskSpace.watch(stopping.signal)
  started.defer(() => {
    stopping.abort()
    return watching
  })
  return { disk, diskSpace, volumes, ...imageComponents }
}

async function openNetworks(
  { options, base, started, refs }: Startup,
  { membership, kernel, native, keeper }: Host,
  overlays: NodeAttachableNetworks,
): Promise<NodeLocalNetworks> {
  const { dataDirectory, addressPools } = options
  const portHolderOf = new PortHolders({ native, membership }, options).any
  const localNetworks = started.use(
    await openLocalNetworks(
      { ...base, native, kernel, keeper, membership, overlays, portHolderOf },
      { dataDirectory, addressPools },
    ),
  )
  refs.localNetworks.set(localNetworks)
  return localNetworks
}

async function openImages(
  { options, base, refs }: Startup,
  diskSpace: Reclaimer,
): Promise<ImageComponents> {
  const { insecureRegistries: insecure = [], registryMirrors: mirrors = [] } = options
  const rates = new ImageRates(base.clock, options.imageRates ?? [])
  const peers = new MeshImagePeers(rates)
  const names = new SwarmImageNames(base)
  const pullRules = new StorePullRules(() => names.store)
  const access = new RequiredImages({
    clock: base.clock,
    swarm: refs.swarm.get,
    standaloneContainers: refs.standaloneContainers.get,
  })
  const registryTraffic = { receivedBytes: 0 }
  const images = await ImageStore.open(
    {
      ...base,
      peers,
      names,
      pullRules,
      diskSpace,
      access,
      wanted: access.read,
      fetch: rates.throttle(lazyTransport(base.clock, registryTraffic)),
    },
    {
      directory: join(options.dataDirectory, 'images'),
      registries: { insecure, mirrors },
      isOffline: options.offline,
    },
  )
  return { images, imagePeers: peers, imageNames: names, registryTraffic }
}

function logChoices(log: Logger, { kernel }: Host, { name, reason, needs }: Executor): void {
  log.info({ ...kernel.choice }, 'balancer chosen')
  log.info({ executor: name, reason }, 'executor chosen')
  if (needs === undefined) return
  const allow = `--isolation ${needs}`
  log.warn({ allow }, 'containers do not work on this node, so it will not accept new services')
}
