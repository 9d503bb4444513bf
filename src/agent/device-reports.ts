/**
 * Lists this node's devices for its description. Only the paths that some service asks for are
 * watched and reported, and nothing is loaded until there is one.
 */
import { isDeepStrictEqual } from 'node:util'
import { Listeners } from '../base/listeners.ts'
import type { Loop, LoopBody } from '../store/loops/loop.ts'
import { devicePaths } from '../store/tables/node-devices.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { Change, StoreView } from '../store/view.ts'
import type { DevicePoller, PollerComponents } from './devices/device-poller.ts'

export class DeviceReports {
  readonly #components: PollerComponents
  readonly #listeners = new Listeners()
  /** Calls `listener` when the description has changed. Returns a function that unsubscribes. */
  readonly onChange = this.#listeners.subscribe
  /** Undefined until the first check, so that a restart does not withdraw the stored list. */
  #present: readonly string[] | undefined

  constructor(components: PollerComponents) {
    this.#components = components
  }

  describe(stored?: NodeDescription): Pick<NodeDescription, 'devices'> {
    const devices = this.#present ?? stored?.devices ?? []
    return devices.length === 0 ? {} : { devices }
  }

  /** Returns the loop that watches the devices that the services in `store` ask for. */
  loop(store: StoreView): Loop {
    const load = (): LoopBody => this.#watch(store)
    return { name: 'device reports', runsOn: 'all', wakesOn: concernsDevices, load }
  }

  #watch(store: StoreView): LoopBody {
    const onResult = (present: readonly string[]): void => this.#set(present)
    let poller: DevicePoller | undefined
    return {
      pass: async () => {
        const paths = store.list('services').flatMap(({ spec }) => devicePaths(spec.TaskTemplate))
        if (poller === undefined && paths.length === 0) return onResult([])
        const { DevicePoller } = await import('./devices/device-poller.ts')
        poller ??= new DevicePoller({ ...this.#components, onResult })
        poller.watch([...new Set(paths)])
      },
      stop: async () => {
        await poller?.[Symbol.asyncDispose]()
        this.#present = undefined
      },
    }
  }

  #set(present: readonly string[]): void {
    if (isDeepStrictEqual(present, this.#present)) return
    this.#present = present
    this.#listeners.notify()
  }
}

function concernsDevices({ table, before, after }: Change): boolean {
  if (table !== 'services') return false
  return [before, after].some((service) => service?.spec.TaskTemplate.RunOptions?.devices)
}
