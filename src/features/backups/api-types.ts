import type * as z from 'zod'
import type { snapshotBody } from './routes.ts'

export type SnapshotBody = z.input<typeof snapshotBody>

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List the snapshots in a backup repository, oldest first. */
    'POST /skein/snapshots/list': {
      access: 'change'
      request: SnapshotBody
      response: readonly SnapshotJson[]
    }
    /** Read the swarm's encrypted state from a snapshot. */
    'POST /skein/snapshots/state': {
      access: 'change'
      request: SnapshotBody
      response: RestoreJson
    }
    /** Replace the contents of a volume with a snapshot. */
    'POST /skein/snapshots/volumes/{name}/restore': {
      access: 'change'
      request: SnapshotBody
      response: RestoreJson
    }
  }
}

/** The name under which the swarm's state is listed. No volume can have it. */
export const STATE_NAME = '(swarm state)'

/** One volume, or the swarm's state, in one snapshot. */
export interface SnapshotJson {
  readonly ID: string
  /** The time of the upload, by the clock of its node. */
  readonly Time: string
  readonly Volume: string
  /** The volume's ID, or the swarm's ID for its state. */
  readonly VolumeID: string
  readonly Size: number
  readonly Service: string
  /** The slot's number, or the host name for a global service. */
  readonly Replica: string
  readonly Node: string
}

export interface RestoreJson {
  readonly Snapshot: SnapshotJson
  readonly Warnings: readonly string[]
  /** The volume that now has the previous data. */
  readonly KeptAs?: string | undefined
  /** The encrypted state, in base64. */
  readonly Data?: string
}
