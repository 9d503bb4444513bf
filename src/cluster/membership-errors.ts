/**
 * Errors about this node's membership. They use Docker's wording where Docker has an equivalent.
 */
import { invalidArgument, preconditionError, SwarmError } from '../base/errors.ts'
import type { StoreView } from '../store/view.ts'
import { formatNodeNames } from './roles/votes.ts'

/**
 * The error for a swarm directory that has lost its membership file. The directory does not vanish
 * by itself, so its disk is probably not mounted.
 */
export function membershipMissing(directory: string): SwarmError {
  const hint = 'is its disk mounted?'
  return new SwarmError(
    'UNAVAILABLE',
    `swarm directory ${directory} contains no swarm state; ${hint}`,
  )
}

/** The message that a removed node shows after it has deleted its swarm data. */
export function removedReason(manager: string): string {
  return (
    `manager ${manager} reports that this node was removed from the swarm. Its tasks were stopped ` +
    "and its copy of the swarm's data was deleted; run skein swarm join to rejoin"
  )
}

export function wrongUnlockKey(): SwarmError {
  return invalidArgument('swarm could not be unlocked: invalid key provided')
}

export function notManager(): SwarmError {
  return new SwarmError('NOT_MANAGER', 'This node is not a swarm manager.')
}

export function notInSwarm(): SwarmError {
  return new SwarmError('NOT_SWARM_MEMBER', 'This node is not part of a swarm')
}

export function alreadyInSwarm(): SwarmError {
  return new SwarmError(
    'ALREADY_SWARM_MEMBER',
    'This node is already part of a swarm. Use "swarm leave" to leave this swarm and join another one.',
  )
}

/**
 * The error for a manager that tries to leave without `--force`. `down` lists the offline voters
 * that the quorum would need.
 */
export function managerCannotLeave(store: StoreView, down: readonly string[]): SwarmError {
  const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager').length
  const isLastManager = managers <= 1
  return preconditionError(
    'You are attempting to leave the swarm on a node that is participating as a manager. ' +
      (isLastManager
        ? 'Removing the last manager erases all current state of the swarm. '
        : `Removing this node leaves ${managers - 1} managers out of ${managers}. `) +
      quorumWarning(store, down) +
      'Use `--force` to leave anyway.',
  )
}

/**
 * The error for a demoted manager that tries to leave. It still needs `--force` until the leader
 * has removed its vote.
 */
export function voterCannotLeave(store: StoreView, down: readonly string[]): SwarmError {
  return preconditionError(
    'This node was demoted, but it still has its vote as a manager. ' +
      quorumWarning(store, down) +
      'Try again when a majority of the other managers is up, or use `--force` to leave anyway.',
  )
}

function quorumWarning(store: StoreView, down: readonly string[]): string {
  if (down.length === 0) return ''
  const names = formatNodeNames(store, down)
  return `The swarm will lose its quorum, because these managers are down: ${names}. `
}
