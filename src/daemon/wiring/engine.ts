/** The second start-up step: everything that runs containers, with or without a swarm. */
import { join } from 'node:path'
import { DeviceReports } from '../../agent/device-reports.ts'
import type { OpenPortReader } from '../../agent/health/listening.ts'
import type { Logger } from '../../base/log.ts'
import { ContainerPauses } from '../../containers/pauses.ts'
import { StandaloneContainers } from '../../containers/standalone/standalone-containers.ts'
import { lazyTransport, type RegistryTraffic } from '../../image/registry/transport/fetcher.ts'
import { ImageStore } from '../../image/image-store.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import type { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { Executor } from '../../runtime/executor.ts'
import { openRuntimes } from '../../runtime/open-runtimes.ts'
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
import { ApiSocket } from './api-socket.ts'
import type { Host } from './host.ts'
import type { Startup } from './startup.ts'
import { DiskWatch } from '../../host/disk-watch.ts'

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
  readonly volumes: VolumeStore
  readonly overlays: NodeAttachableNetworks
  readonly localNetworks: NodeLocalNetworks
  readonly runtimes: Runtimes
  readonly devices: DeviceReports
  readonly openPorts: OpenPortReader | undefined
  readonly pauses: ContainerPauses
  readonly standaloneContainers: StandaloneContainers
}

/** Opens volumes, node-local networks, the runtimes, images and standalone containers. */
export async function openEngine(startup: Startup, host: Host): Promise<Engine> {
  const { options, base, started, refs } = startup
  const { dataDirectory, addressPools } = options
  const { membership, kernel, native, keeper } = host

  const disk = started.use(await DiskWatch.open(base, dataDirectory))
  const seal = createOptionsCipher(base, dataDirectory)
  const volumes = await VolumeStore.open({ ...base, seal }, dataDirectory)

  const overlays = new NodeAttachableNetworks()
  const localNetworks = started.use(
    await openLocalNetworks(
      { ...base, native, kernel, keeper, membership, overlays },
      { dataDirectory, addressPools },
    ),
  )
  refs.localNetworks.set(localNetworks)

  const apiSocket = new ApiSocket(options.socketPath)
  const opening = [
    openRuntimes(
      { ...base, networks: kernel.taskNetworks, copyLayers },
      { ...options, swarm: membership, apiSocket: apiSocket.whenListening },
      started,
    ),
    openImages(startup),
  ] as const
  // If one fails, the other must still finish, or nothing would stop what it has started.
  const [, opened] = await Promise.allSettled(opening)
  if (opened.status === 'fulfilled') started.use(opened.value.images)
  const [runtimes, { images, ...imageAdapters }] = await Promise.all(opening)
  logChoices(base.log, host, runtimes.builtin)

  const { openPorts } = openPortReader(native)
  const pauses = await ContainerPauses.open({ runtimes, log: base.log }, dataDirectory)
  const shared = { runtimes, images, volumes, overlays, openPorts, disk }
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
    devices: new DeviceReports({ ...base, cdi: runtimes.cdi }),
    localNetworks,
    pauses,
    standaloneContainers,
  }
}

async function openImages({ options, base, refs }: Startup): Promise<ImageComponents> {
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
