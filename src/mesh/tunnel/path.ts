/**
 * A tunnel's path, which is sent to every hop, lists all nodes from the requester to the target. A
 * node takes part only if it can verify the path: the node is at the stated position, the previous
 * entry is its authenticated caller, and no node appears twice.
 */
import * as z from 'zod'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { meshStream } from '../../base/mesh-method.ts'

/** Maximum number of relays in a path. Each costs two links, plus CPU and memory. */
const RELAYS_MAX = 2

/** This node's position in a tunnel's path. */
export interface TunnelPosition {
  /** Node IDs, from the requester to the target. */
  readonly path: readonly string[]
  /** This node's index in `path`. The first relay is at 1. */
  readonly at: number
}

/** The stream between two hops of a tunnel. */
export const TUNNEL_STREAM = meshStream({
  name: 'mesh.tunnel',
  callers: 'members',
  header: () => z.object({ path: z.array(z.string()), at: z.int() }),
})

/** The authenticated IDs of this node and its caller. */
interface Hop {
  readonly self: string
  readonly caller: string
}

/**
 * Checks that this node may take part in a tunnel.
 * @throws INVALID_ARGUMENT (too long, a loop), PERMISSION_DENIED (wrong caller)
 */
export function checkPosition({ path, at }: TunnelPosition, { self, caller }: Hop): void {
  if (path.length > RELAYS_MAX + 2) {
    throw invalidArgument(`tunnel: more than ${RELAYS_MAX} relays`)
  }
  if (new Set(path).size !== path.length) {
    throw invalidArgument('tunnel: the path contains a loop')
  }
  if (at < 1 || path[at] !== self || path.length < 3) {
    throw invalidArgument('tunnel: this node is not at the stated position in the path')
  }
  if (path[at - 1] !== caller) {
    throw new SwarmError(
      'PERMISSION_DENIED',
      'tunnel: the caller is not the previous hop in the path',
    )
  }
}
