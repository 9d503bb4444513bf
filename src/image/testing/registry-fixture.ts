/** Image stores with registry access, for tests. */
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { ImageStore } from '../image-store.ts'
import type { ImageComponents } from '../image-store.ts'
import type { ImagePeers, TransferProgress } from '../ports.ts'
import type { RegistrySettings } from '../registry/endpoints.ts'
import { temporaryDirectory } from './image-fixtures.ts'

interface StoreOptions {
  readonly registries?: RegistrySettings
  readonly peers?: ImagePeers
  readonly isOffline?: boolean
  readonly fetch?: ImageComponents['fetch']
}

/** Creates stores and closes them on disposal. */
interface RegistryFixture extends AsyncDisposable {
  store(options?: StoreOptions): Promise<ImageStore>
}

export async function registryFixture(): Promise<RegistryFixture> {
  const directory = await temporaryDirectory()
  const stores: ImageStore[] = []
  let count = 0
  return {
    async store({ registries = { mirrors: [], insecure: [] }, peers, fetch, isOffline } = {}) {
      const system = { clock: systemClock, log: silentLogger, random: systemRandom }
      const store = await ImageStore.open(
        { ...system, peers, ...(fetch && { fetch }) },
        { directory: `${directory.path}/${count++}`, registries, isOffline },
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
