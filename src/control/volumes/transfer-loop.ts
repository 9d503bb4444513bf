/** Loads and runs the volume loop (`volumes/transfers/`) on the leader once a slot needs it. */
import { LatestTask } from '../../base/latest-task.ts'
import { copySchedule } from '../../store/specs/service-labels.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { changedRecords, watchedCopies } from './copy-records.ts'
import type { TransferComponents } from './transfers/ports.ts'
import type { VolumeLoop } from './transfers/volume-loop.ts'

export class LazyVolumeLoop {
  readonly #components: TransferComponents
  readonly #loading: LatestTask<void>
  #loop: VolumeLoop | undefined
  #unsubscribe: (() => void) | undefined

  constructor(components: TransferComponents) {
    this.#components = components
    this.#loading = new LatestTask(
      () => this.#load(),
      (error) => components.log.error({ err: error }, 'could not load volume copies'),
    )
  }

  start(): void {
    const { store } = this.#components
    const examine = (records: readonly SlotVolumes[]): void => {
      if (records.some((record) => this.#needsLoop(record))) this.#loading.request()
    }
    this.#unsubscribe = store.onCommit((commit) => {
      if (this.#loop !== undefined) return
      if (commit.type === 'restored') examine(store.list('slotVolumes'))
      else for (const change of commit.changes) examine(changedRecords(store, change))
    })
    examine(store.list('slotVolumes'))
  }

  /** Resolves once the loop is running, if it is needed. */
  settled(): Promise<void> {
    return this.#loading.settled()
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    await this.settled()
    await this.#loop?.stop()
  }

  #needsLoop(record: SlotVolumes): boolean {
    const { store } = this.#components
    if (record.move !== undefined || watchedCopies(store, record).length > 0) return true
    const service = store.get('services', record.serviceId)
    return copySchedule(service?.spec.Labels) !== undefined
  }

  async #load(): Promise<void> {
    const { VolumeLoop } = await import('./transfers/volume-loop.ts')
    this.#loop ??= new VolumeLoop(this.#components)
  }
}
