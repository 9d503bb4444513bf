/** What the registry endpoint is built from, and how its routes see a request. */
import type { IncomingHttpHeaders } from 'node:http'
import type { Requester } from '../../identity/requester.ts'
import type { EndpointImages } from '../../image/endpoint/ports.ts'
import type { LocalCallers } from '../access/callers.ts'
import type { ApiComponents } from '../ports.ts'
import type { Reply } from '../http/reply.ts'

/** Everything the endpoint needs. */
export type RegistryComponents = Pick<
  ApiComponents,
  'context' | 'containers' | 'images' | 'onCommit' | 'dataDirectory' | 'clock' | 'random' | 'log'
> & {
  readonly endpoint: EndpointImages
  /** Absent: nobody pulls without a password. */
  readonly localCallers: LocalCallers | undefined
}

/** A request of somebody who may make it. */
export interface RegistryRequest {
  readonly method: string
  readonly parameters: Readonly<Record<string, string>>
  readonly query: URLSearchParams
  readonly headers: IncomingHttpHeaders
  readonly body: AsyncIterable<Uint8Array>
  readonly signal: AbortSignal
  readonly asker: Requester
  /** Whether this daemon asks: it must not be sent to ask itself again. */
  isSelf(): Promise<boolean>
}

/** Answers one request. @throws SwarmError, which becomes the registry's error body */
export type RegistryHandler = (request: RegistryRequest) => Reply | Promise<Reply>

/**
 * The image name that a repository stands for: `shop/app`, `ghcr.io/x/y`. containerd says in `ns`
 * for which registry this one is a mirror.
 */
export function repositoryOf({ parameters, query }: RegistryRequest): string {
  const path = parameters['name'] ?? ''
  const host = query.get('ns') ?? ''
  return host === '' || host === 'docker.io' ? path : `${host}/${path}`
}
