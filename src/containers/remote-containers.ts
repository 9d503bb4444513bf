/** Access to containers on other swarm nodes. Implemented by `containers/container-relay.ts`. */
import type { Readable } from 'node:stream'
import type { Caller } from '../http/callers.ts'
import type { Reply } from '../http/reply.ts'

/** A client request to forward unchanged to the node that can handle it. */
export interface RemoteRequest {
  readonly method: string
  /** The path, including the query string. */
  readonly path: string
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly body: Readable
  readonly caller: Caller
  readonly signal: AbortSignal
  /** For errors. Set if the request is for the node itself, and not for one of its containers. */
  readonly nodeName?: string
}

export interface RemoteContainers {
  /** Returns the node on which an exec session was created, if that is another node. */
  nodeOfExec(id: string): string | undefined
  /** Finds a container on any node. @throws INVALID_ARGUMENT if the reference is ambiguous */
  find(reference: string): { readonly id: string; readonly nodeId: string } | undefined
  /**
   * Forwards the request to the given node and returns its reply.
   * @throws FAILED_PRECONDITION if this node is a worker, UNAVAILABLE
   */
  forward(nodeId: string, request: RemoteRequest): Promise<Reply>
}
