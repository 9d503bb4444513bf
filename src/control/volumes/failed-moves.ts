/**
 * What a failed attempt does to a move. If the destination is at fault, it is added to the move's
 * `failedNodeIds`, and the planner goes on to a node that has not failed yet. Once there is no such
 * node, the move stays with the last one for a while, and then gives the others another chance.
 */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { truncate } from '../../base/wording.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { withoutFileNames } from '../../store/report-limits.ts'
import type { VolumeMove } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { hostnameOf } from './move-text.ts'

/** Each attempt may cost a download, so a move tries at most this many nodes in a row. */
export const FAILED_NODES_MAX = 8

/** With the volume loop's delays, the other nodes are tried again after at most a minute. */
const ATTEMPTS_PER_ROUND = 7

/** An error can come from a worker, and is stored in the log. */
const ERROR_LENGTH_MAX = 300

/** A reason not to go ahead with a move, as opposed to an error during a copy. */
export class FailedCheck extends SwarmError {
  readonly side: 'source' | 'destination'

  constructor(side: FailedCheck['side'], message: string) {
    super('FAILED_PRECONDITION', message)
    this.side = side
  }
}

export function rejectedTask(store: StoreView, nodeId: string, reason: string): FailedCheck {
  const message = `node ${hostnameOf(store, nodeId)} cannot run the task: ${reason}`
  return new FailedCheck('destination', message.replace(/:\n\s*/, ': ').replaceAll(/\n\s*/g, '; '))
}

export function storableError(cause: unknown): string {
  const text = errorText(cause)
  return truncate(cause instanceof FailedCheck ? text : withoutFileNames(text), ERROR_LENGTH_MAX)
}

/** `attempts` counts the consecutive failures of the current step, including this one. */
export function moveAfterFailure(move: VolumeMove, cause: unknown, attempts = 1): VolumeMove {
  const { phase, toNodeId, failedNodeIds: before } = move
  const isCheck = cause instanceof FailedCheck
  const isDestination = isCheck ? cause.side === 'destination' : isSwarmError(cause, 'STORAGE_FULL')
  const earlier = attempts < ATTEMPTS_PER_ROUND ? (before ?? []) : []
  return {
    phase,
    toNodeId,
    error: storableError(cause),
    ...(isCheck && { isCheckError: true }),
    ...withoutUndefined({
      failedNodeIds: isDestination
        ? [...new Set([...earlier, toNodeId])].slice(-FAILED_NODES_MAX)
        : before,
    }),
  }
}
