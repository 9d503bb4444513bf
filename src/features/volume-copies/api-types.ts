import type { input } from 'zod'
import type { choiceBody } from './choice-routes.ts'
import type { CopyProgress, CopyRequest } from './interfaces.ts'

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Copy a volume from one node to another, and report the progress. */
    'POST /skein/volumes/{name}/copy': {
      access: 'change'
      query: {
        /** The node that has the volume. */
        from: string
        /** The node that gets the copy. */
        to: string
        /** What to do if the destination has other data in the volume. The default is `refuse`. */
        existing?: CopyRequest['existing']
      }
      lines: CopyLineJson
    }
    /**
     * Update a service's standbys and scheduled copies now, and wait for the copies. `Failures`
     * describes those that have made no progress for a minute.
     */
    'POST /skein/services/{id}/refresh-copies': {
      access: 'change'
      response: { readonly Failures: readonly string[] }
    }
    /** Accept the volumes that a service's tasks use after moving to other nodes. */
    'POST /skein/services/{id}/accept-volumes': { access: 'change' }
    /**
     * Choose the node whose volumes a service uses, or start with empty ones. Give either `Node` or
     * `StartEmpty`. `Slots` selects the slots that the choice applies to.
     */
    'POST /skein/services/{id}/choose-volumes': {
      access: 'change'
      request: input<typeof choiceBody>
    }
  }
}

export interface CopyProgressJson {
  readonly Phase: CopyProgress['phase']
  readonly DoneBytes: number
  /** 0 if it is not known. */
  readonly TotalBytes: number
}

export interface CopySummaryJson {
  readonly SizeBytes: number
  readonly SentBytes: number
  readonly PausedMs: number
  /** The new name of the destination's previous volume, if it was kept. */
  readonly KeptAs?: string | undefined
  readonly Warnings: readonly string[]
}

/** A line has one of these fields. The last line has `Summary` or `error`. */
export interface CopyLineJson {
  readonly Progress?: CopyProgressJson
  /** Why the transfer stopped. The daemon keeps trying to resume it. */
  readonly Interrupted?: string
  readonly Summary?: CopySummaryJson
  readonly error?: string
}
