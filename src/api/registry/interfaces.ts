/** The dependencies of the registry endpoint, and the request type that its routes receive. */
import type { EndpointImages } from '../../image/endpoint/interfaces.ts'
import type { LocalCallers } from '../../http/callers.ts'
import type { ApiComponents } from '../components.ts'
import type { Reply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'

export type RegistryComponents = Pick<
  ApiComponents,
  'context' | 'containers' | 'images' | 'onCommit' | 'dataDirectory' | 'clock' | 'random' | 'log'
> & {
  readonly endpoint: EndpointImages
  /** If undefined, pulling always requires a password. */
  readonly localCallers: LocalCallers | undefined
}

/** An authorised request. */
export interface RegistryRequest extends Pick<
  ApiRequest,
  'method' | 'parameters' | 'query' | 'headers' | 'body' | 'signal' | 'requester'
> {
  /**
   * Reports whether this daemon sent the request. If so, the handler must not query this daemon
   * again.
   */
  isSelf(): Promise<boolean>
}

/** Handles one request. @throws SwarmError, which becomes the registry's error body */
export type RegistryHandler = (request: RegistryRequest) => Reply | Promise<Reply>

/**
 * Returns the image name for a repository: `shop/app`, `ghcr.io/x/y`. When this registry is used as
 * a mirror, containerd passes the upstream registry in `ns`.
 */
export function repositoryOf({ parameters, query }: RegistryRequest): string {
  const path = parameters['name'] ?? ''
  const host = query.get('ns') ?? ''
  return host === '' || host === 'docker.io' ? path : `${host}/${path}`
}
