declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List what has happened in the swarm, oldest first. A worker lists only its own entries. */
    'GET /skein/timeline': {
      access: 'read'
      query: {
        /** Omit earlier entries, except for problems that last. A Unix time or RFC 3339. */
        since?: string
        /** Omit later entries. A Unix time or RFC 3339. */
        until?: string
        /** Keep the entries about these nodes. Host names or IDs, separated by commas. */
        node?: string
        /** Keep the entries about these services. Names or IDs, separated by commas. */
        service?: string
        /** Keep these kinds of entry or of problem, separated by commas. */
        kind?: string
      }
      response: TimelineJson
    }
  }
}

export const ENTRY_KINDS = [
  'problem-began',
  'problem-ended',
  'daemon-started',
  'daemon-stopped',
  'daemon-restarted',
  'daemon-crashed',
  'reboot',
  'power-cut',
  'service-created',
  'service-updated',
  'service-removed',
  'stack-removed',
  'node-removed',
  'volume-removed',
  'volume-restored',
  'swarm-restored',
  'cluster-forced',
  'canary-waiting',
  'canary-promoted',
  'update-completed',
  'update-paused',
  'rollback-started',
  'rollback-completed',
  'rollback-paused',
  'bundle-applied',
  'bundle-failed',
  'bundle-refused',
  'bundle-postponed',
  'availability-changed',
  'leader-elected',
  'volume-failover',
  'standby-takeover',
  'task-crashed',
  'oom-kill',
  'clock-set',
  'entries-lost',
] as const

export type EntryKind = (typeof ENTRY_KINDS)[number]

/** Part of the message of a problem that ended without a recovery, because of a removal. */
export const NO_LONGER_APPLIES = 'no longer applies'

export interface TimelineJson {
  /** Oldest first. */
  readonly Entries: readonly TimelineEntryJson[]
  /** The nodes whose entries are missing. */
  readonly Unanswered: readonly UnansweredNodeJson[]
  /** Other reasons why the list may be incomplete, such as a full disk, as sentences. */
  readonly Warnings: readonly string[]
}

export interface TimelineEntryJson {
  /** Unique in the response. */
  readonly ID: string
  /** RFC 3339, in UTC. */
  readonly Time: string
  /** Set if the node's clock was wrong, and `Time` is only the earliest possible time. */
  readonly TimeUncertain?: true
  /** The node that recorded the entry. */
  readonly NodeID: string
  /** That node's host name. */
  readonly Node: string
  /** Such as `power-cut` or `problem-began`. Later releases may add kinds. */
  readonly Kind: string
  readonly Severity: 'info' | 'warning' | 'critical'
  /** The ID of the object that the entry is about, a volume's name, or `managers`. */
  readonly SubjectID: string
  /** The name of that object. */
  readonly Subject: string
  /** One line without control characters. */
  readonly Message: string
  /** The kind of problem, such as `node-down`, for `problem-began` and `problem-ended`. */
  readonly Problem?: string
  /** For `problem-ended`, the `ID` of its `problem-began`, which may be before `since`. */
  readonly BeganID?: string
  /** For `problem-ended`, when the problem began. */
  readonly BeganAt?: string
  /** For `problem-began`, when the problem ended. Absent while it lasts. */
  readonly EndedAt?: string
  /** Set if the entry stands for several occurrences, of which the first was at `Time`. */
  readonly Count?: number
  /** When the last of them happened. */
  readonly LastAt?: string
}

export interface UnansweredNodeJson {
  readonly NodeID: string
  readonly Node: string
  /** Such as `it is unreachable` or `it runs an older release`. */
  readonly Reason: string
}
