/** Looks for anything that would make a move fail after its tasks have been stopped. */
import { sizeText } from '../../formats/size-text.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeChecks } from './node-checks.ts'
import { FailedCheck, rejectedTask } from '../volumes/failed-moves.ts'
import type { MoveStep } from '../volumes/move-steps.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { formatVolumes } from '../model/task-volumes.ts'

/** A destination writes each change three times: as a download, in a pack and in a file. */
const WRITES_PER_CHANGE = 3

/** Allows for what a task writes while it stops. */
const MARGIN_BYTES = 8 << 20

export class MoveChecks {
  readonly #store: StoreView
  readonly #nodes: NodeChecks
  readonly #step: MoveStep
  readonly #options: { readonly signal: AbortSignal }

  constructor(
    { store, nodes }: { readonly store: StoreView; readonly nodes: NodeChecks },
    step: MoveStep,
    signal: AbortSignal,
  ) {
    this.#store = store
    this.#nodes = nodes
    this.#step = step
    this.#options = { signal }
  }

  /**
   * Checks that nothing else uses the volumes, and that the destination would run the tasks.
   * @throws a {@link FailedCheck}, or the error of a request
   */
  async assertPossible(): Promise<void> {
    const { records, toNodeId: nodeId } = this.#step
    await Promise.all([this.#assertUnused('source'), this.#assertUnused('destination')])
    for (const { serviceId, slot } of records) {
      const reason = await this.#nodes.rejection({ nodeId, serviceId, slot }, this.#options)
      if (reason !== undefined) throw rejectedTask(this.#store, nodeId, reason)
    }
  }

  /**
   * Checks that the destination has space for a final copy that sends as much as the last one did.
   * @throws the error of a request
   */
  async spaceShortage(sentBytes: number): Promise<FailedCheck | undefined> {
    const { toNodeId, volumes } = this.#step
    const neededBytes = WRITES_PER_CHANGE * sentBytes + MARGIN_BYTES
    const use = await this.#nodes.volumeUse(toNodeId, volumes, this.#options)
    if (use === undefined || use.freeBytes >= neededBytes) return undefined
    const message =
      `node ${hostnameOf(this.#store, toNodeId)} lacks disk space for the final copy, which may ` +
      `need ${sizeText(neededBytes)}`
    return new FailedCheck('destination', message)
  }

  /** The planner stops or waits for the tasks on the source, but it does not know of containers. */
  async #assertUnused(side: FailedCheck['side']): Promise<void> {
    const { fromNodeId, toNodeId, volumes } = this.#step
    const nodeId = side === 'source' ? fromNodeId : toNodeId
    const use = await this.#nodes.volumeUse(nodeId, volumes, this.#options)
    const user = use?.containers.find(({ id }) => {
      return side === 'destination' || this.#store.get('tasks', id) === undefined
    })
    if (user === undefined) return
    const subject = `container ${user.name} on node ${hostnameOf(this.#store, nodeId)}`
    throw new FailedCheck(side, `${subject} is using ${formatVolumes(volumes)}; stop it`)
  }
}
