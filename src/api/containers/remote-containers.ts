/** Containers of other nodes of the swarm. Implemented by `containers/container-relay.ts`. */
import type { Readable } from 'node:stream'
import type { Caller } from '../access/callers.ts'
import type { Reply } from '../http/reply.ts'

/** A request as it came, for the node that is to answer it. */
export interface FarRequest {
  readonly method: string
  /** With its query. */
  readonly path: string
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: Readable
  readonly caller: Caller
  readonly signal: AbortSignal
}

/** See the module. */
export interface FarContainers {
  /** The other node on which a program beside a container was described. */
  nodeOfProgram(id: string): string | undefined
  /** The container that is meant, on any node. @throws INVALID_ARGUMENT it may be several */
  find(reference: string): { readonly id: string; readonly nodeId: string } | undefined
  /** @throws FAILED_PRECONDITION this node is a worker; UNAVAILABLE */
  ask(nodeId: string, request: FarRequest): Promise<Reply>
}
