/**
 * The checks that a manager can request from any node before a step that cannot be undone.
 */

/** The task that a slot would get on a node, with its service's current spec. */
export interface TaskQuery {
  readonly nodeId: string
  readonly serviceId: string
  readonly slot: number
}

export interface VolumeUse {
  /** The containers that have any of the volumes mounted. A task's container has the task's ID. */
  readonly containers: readonly { readonly id: string; readonly name: string }[]
  /** The space for volumes, without the disk's reserve. */
  readonly freeBytes: number
}

interface Options {
  readonly signal: AbortSignal
}

export interface NodeChecks {
  /**
   * Has the node fetch and unpack the task's image, which may take any length of time. Returns the
   * reason why the node would reject the task, or undefined if none is known.
   * @throws UNAVAILABLE, TIMED_OUT or ABORTED if the node gave no verdict
   */
  rejection(query: TaskQuery, options: Options): Promise<string | undefined>
  /** Returns undefined if the node's release cannot answer. @throws UNAVAILABLE, TIMED_OUT */
  volumeUse(
    nodeId: string,
    volumes: readonly string[],
    options: Options,
  ): Promise<VolumeUse | undefined>
}
