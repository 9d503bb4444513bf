/** Image stores with registry access, for tests. */
import { systemClock, type Clock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom, type Random } from '../../base/random.ts'
import type { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { ImageStore, type ImageComponents } from '../image-store.ts'
import type { ImagePeers, TransferProgress } from '../interfaces.ts'
import type { RegistrySettings } from '../registry/endpoints.ts'
import { lazyTransport } from '../registry/transport/fetcher.ts'
import { temporaryDirectory } from './image-fixtures.ts'

interface StoreOptions {
  readonly registries?: RegistrySettings
  readonly peers?: ImagePeers
  readonly isOffline?: boolean
  readonly fetch?: ImageComponents['fetch']
  readonly clock?: Clock
  readonly random?: Random
  /** Stores with the same name share a directory, as a daemon does before and after a restart. */
  readonly name?: string
}

/** Creates stores and closes them on disposal. */
interface RegistryFixture extends AsyncDisposable {
  /** The directory that contains the stores' directories. */
  readonly path: string
  store(options?: StoreOptions): Promise<ImageStore>
}

/** Shared by all stores, because each transport loads the CA certificates. */
const transport = lazyTransport(systemClock)

export async function registryFixture(): Promise<RegistryFixture> {
  const directory = await temporaryDirectory()
  const stores: ImageStore[] = []
  let count = 0
  return {
    path: directory.path,
    async store(options = {}) {
      const { registries = { mirrors: [], insecure: [] }, peers, fetch = transport } = options
      const { clock = systemClock, name = `${count++}`, isOffline } = options
      const system = { clock, log: silentLogger, random: options.random ?? systemRandom }
      const store = await ImageStore.open(
        { ...system, peers, fetch },
        { directory: `${directory.path}/${name}`, registries, isOffline },
      )
      stores.push(store)
      return store
    },
    async [Symbol.asyncDispose]() {
      for (const store of stores) await store.close()
      await directory[Symbol.asyncDispose]()
    },
  }
}

type PullOptions = Partial<Parameters<ImageStore['pull']>[1]>

/** Pulls an image and returns the progress lines. */
export async function pull(
  store: ImageStore,
  name: string,
  options: PullOptions = {},
): Promise<string[]> {
  const steps: TransferProgress[] = []
  await store.pull(name, { onStep: (step) => steps.push(step), ...options })
  return steps.map(formatProgress)
}

/** Formats a progress message as Docker prints it. */
export function formatProgress({ id, status }: TransferProgress): string {
  return id === undefined ? status : `${id}: ${status}`
}

/** Returns a progress handler that advances `clock` through every wait for a retry. */
export function skipRetryWaits(clock: SimulatedClock): (step: TransferProgress) => void {
  return ({ status }) => {
    const seconds = /^Retrying in (\d+) second/.exec(status)?.[1]
    if (seconds !== undefined) void clock.advance(Number(seconds) * 1_000)
  }
}
