/** What a node refuses to do with its membership, in Docker's words where it has some. */
import { SwarmError } from '../base/errors.ts'
import type { StoreView } from '../store/view.ts'
import { namesOf } from './roles/votes.ts'

/** The directory of a member cannot just be gone; its disk may be. */
export function dataAway(directory: string): SwarmError {
  const hint = 'is its disk mounted?'
  return new SwarmError(
    'UNAVAILABLE',
    `swarm directory ${directory}: contains no membership; ${hint}`,
  )
}

/** What a node says that was removed, and has deleted what it had of the swarm. */
export function removedReason(manager: string): string {
  return (
    `manager ${manager} says that this node was removed from the swarm. Its tasks were stopped ` +
    "and its copy of the swarm's data was deleted; skein swarm join takes it in again"
  )
}

/** The node's key does not open with it. */
export function wrongUnlockKey(): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', 'swarm could not be unlocked: invalid key provided')
}

/** Only a manager can do that. */
export function notManager(): SwarmError {
  return new SwarmError('NOT_MANAGER', 'This node is not a swarm manager.')
}

/** Only a member can do that. */
export function notInSwarm(): SwarmError {
  return new SwarmError('NOT_SWARM_MEMBER', 'This node is not part of a swarm')
}

/** Only a node in no swarm can do that. */
export function inSwarmAlready(): SwarmError {
  return new SwarmError(
    'ALREADY_SWARM_MEMBER',
    'This node is already part of a swarm. Use "swarm leave" to leave this swarm and join another one.',
  )
}

/** A manager leaves by force only. `down`: the voters without which the rest have no quorum. */
export function managerLeaves(store: StoreView, down: readonly string[]): SwarmError {
  const managers = store.list('nodes').filter((node) => node.spec.Role === 'manager').length
  const last = managers <= 1
  return new SwarmError(
    'FAILED_PRECONDITION',
    'You are attempting to leave the swarm on a node that is participating as a manager. ' +
      (last
        ? 'Removing the last manager erases all current state of the swarm. '
        : `Removing this node leaves ${managers - 1} managers out of ${managers}. `) +
      quorumWarning(store, down) +
      'Use `--force` to leave all the same.',
  )
}

/** So does a demoted manager whose vote the leader could not remove yet. */
export function voterLeaves(store: StoreView, down: readonly string[]): SwarmError {
  return new SwarmError(
    'FAILED_PRECONDITION',
    'This node was demoted, but it still has its vote as a manager. ' +
      quorumWarning(store, down) +
      'Try again when a majority of the other managers is up, or use `--force` to leave anyway.',
  )
}

function quorumWarning(store: StoreView, down: readonly string[]): string {
  if (down.length === 0) return ''
  return `The swarm will lose its quorum, because these managers are down: ${namesOf(store, down)}. `
}
