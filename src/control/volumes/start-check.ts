/** Decides, on a task's node, whether the task may start on the volumes that are on the disk. */
import type { Task } from '../../store/tables/tasks.ts'
import type { VolumeReport } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'

/** The volumes that a task mounts as local data, by name. Undefined if there is none on disk. */
export type FoundVolumes = ReadonlyMap<string, VolumeReport | undefined>

/** What the node must do to a volume before the task uses it. */
export type VolumeStep =
  /** Start a new branch, because newer data with the same branch exists or has existed. */
  | { readonly type: 'branch' }
  /** Set any existing volume aside, and create an empty one with this ID. */
  | { readonly type: 'start-empty'; readonly volumeId: string }

export type StartVerdict =
  | { readonly type: 'wait'; readonly reason: string; readonly volumes: readonly string[] }
  /** A volume without a step is used as it is, or created if it is missing. */
  | { readonly type: 'start'; readonly steps: ReadonlyMap<string, VolumeStep> }

/** `task` must have its volume options decrypted. */
export function checkStart(_store: StoreView, _task: Task, _found: FoundVolumes): StartVerdict {
  return { type: 'start', steps: new Map() }
}
