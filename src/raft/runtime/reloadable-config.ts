/** Options that can be changed at runtime. Source: hashicorp/raft `ReloadConfig`. */
import { RaftError } from '../base/errors.ts'
import { resolveRaftOptions, type ResolvedRaftOptions } from './options.ts'

const RELOADABLE = [
  'electionTicks',
  'heartbeatTicks',
  'snapshotThreshold',
  'snapshotThresholdBytes',
  'trailingEntries',
  'trailingBytes',
] as const

/** The options that `Raft.reloadConfig` can change. */
export type ReloadableConfig = Pick<ResolvedRaftOptions, (typeof RELOADABLE)[number]>

export function pickReloadable(options: ResolvedRaftOptions): ReloadableConfig {
  const { electionTicks, heartbeatTicks } = options
  const { snapshotThreshold, snapshotThresholdBytes, trailingEntries, trailingBytes } = options
  return {
    electionTicks,
    heartbeatTicks,
    snapshotThreshold,
    snapshotThresholdBytes,
    trailingEntries,
    trailingBytes,
  }
}

/**
 * Returns `options` with `changes` applied.
 * @throws INVALID_ARGUMENT if an option is not reloadable or the result is invalid
 * @throws FAILED_PRECONDITION if `electionTicks` changes while lease reads are enabled
 */
export function applyReload(
  options: ResolvedRaftOptions,
  changes: Partial<ReloadableConfig>,
): ResolvedRaftOptions {
  const names: readonly string[] = RELOADABLE
  const unknown = Object.keys(changes).find((name) => !names.includes(name))
  if (unknown !== undefined) {
    throw new RaftError('INVALID_ARGUMENT', `raft: ${unknown} cannot be changed at runtime`)
  }
  const next = resolveRaftOptions({ ...options, ...changes })
  if (options.leaseReads && next.electionTicks !== options.electionTicks) {
    const message = 'raft: leases depend on electionTicks; restart all members to change it'
    throw new RaftError('FAILED_PRECONDITION', message)
  }
  return next
}
