/**
 * A tunnel's path, which is sent to every hop, lists all nodes from the requester to the target. A
 * node takes part only if it can verify the path: the node is at the stated position, the previous
 * entry is its authenticated caller, and no node appears twice.
 */
import { SwarmError } from '../../base/errors.ts'
import { asFields, integerField } from '../streams/control-message.ts'

/** Maximum number of relays in a path. Each costs two links, plus CPU and memory. */
const RELAYS_MAX = 2

/** This node's position in a tunnel's path. */
export interface TunnelPosition {
  /** Node IDs, from the requester to the target. */
  readonly path: readonly string[]
  /** This node's index in `path`. The first relay is at 1. */
  readonly at: number
}

/** The authenticated IDs of this node and its caller. */
interface Hop {
  readonly self: string
  readonly caller: string
}

/**
 * Parses and validates the header of a tunnel's stream.
 * @throws INVALID_ARGUMENT (malformed, too long, a loop), PERMISSION_DENIED (wrong caller)
 */
export function parsePosition(header: unknown, { self, caller }: Hop): TunnelPosition {
  const fields = asFields(header)
  const path = parseIds(fields['path'])
  const at = integerField(fields, 'at')
  if (path.length > RELAYS_MAX + 2) {
    throw new SwarmError('INVALID_ARGUMENT', `tunnel: more than ${RELAYS_MAX} relays`)
  }
  if (new Set(path).size !== path.length) {
    throw new SwarmError('INVALID_ARGUMENT', 'tunnel: the path contains a loop')
  }
  if (at < 1 || path[at] !== self || path.length < 3) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      'tunnel: this node is not at the stated position in the path',
    )
  }
  if (path[at - 1] !== caller) {
    throw new SwarmError(
      'PERMISSION_DENIED',
      'tunnel: the caller is not the previous hop in the path',
    )
  }
  return { path, at }
}

function parseIds(value: unknown): readonly string[] {
  if (Array.isArray(value) && value.every((id): id is string => typeof id === 'string')) {
    return value
  }
  throw new SwarmError('INVALID_ARGUMENT', 'tunnel: the path is not a list of node IDs')
}
