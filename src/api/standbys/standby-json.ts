/** One slot's standby, as `status`, `explain` and the dashboard show it. */
export interface StandbyJson {
  /** Such as `db.1`. */
  readonly Name: string
  readonly ServiceID: string
  /** The hostname of the node that should run the task. */
  readonly Primary: string
  readonly PrimaryState: 'running' | 'starting' | 'stopped' | 'unknown'
  /** The hostname of the standby's node. Empty if there is no standby. */
  readonly Node: string
  readonly NodeID: string
  readonly State: 'ready' | 'not ready' | 'taking over' | 'unknown' | 'missing'
  /** Why the standby cannot take over. Empty if it can. */
  readonly Reason: string
  /** When the standby's last known copy was taken (RFC 3339). */
  readonly DataTakenAt?: string
  readonly DataAgeSeconds?: number
  /** The current time between copies. */
  readonly CopyIntervalSeconds?: number
  /** Set if that time is longer than usual, because each copy pauses the task for long. */
  readonly CopyIntervalExtended?: boolean
  /** The share of time for which copies pause the task. Present only if it is above 2%. */
  readonly PausedPercent?: number
}
