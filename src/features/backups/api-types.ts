import * as z from 'zod'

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

export const snapshotBody = z.looseObject({
  /** The content of a settings file, in base64. It takes precedence over `Secret`. */
  Settings: z.base64().optional(),
  /** The name of a secret with the settings. The default is that of the scheduled backups. */
  Secret: z.string().optional(),
  /** The node that runs restic. The default is this one. */
  Node: z.string().optional(),
  /** When listing, selects the snapshots of this volume. */
  Volume: z.string().optional(),
  /** The ID of the snapshot to read or restore. The default is `latest`. */
  Snapshot: z.string().default('latest'),
  /** When restoring a volume, the site whose snapshots may be used. The default is the node's. */
  Site: z.string().optional(),
})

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
  /** In bytes. */
  readonly Size: number
  readonly Service: string
  /** The slot's number, or the host name for a global service. */
  readonly Replica: string
  /** Present if the service had replicas at each site. */
  readonly Site?: string | undefined
  readonly Node: string
  /** Set for a kept volume that a standby has saved before removing it. It is never `latest`. */
  readonly Kept?: boolean
  /** In a list: when a node of this swarm last checked the repository with this snapshot in it. */
  readonly Checked?: string | undefined
  /** In a list: the damage that the check found. It may affect any snapshot. */
  readonly Damage?: string | undefined
}

export interface RestoreJson {
  readonly Snapshot: SnapshotJson
  readonly Warnings: readonly string[]
  /** The volume that now has the previous data. */
  readonly KeptAs?: string | undefined
  /** The encrypted state, in base64. */
  readonly Data?: string
}
