/** The interface between the registry client and HTTP. */
import type { Clock } from '../../../base/clock.ts'
import { Lazy } from '../../../base/lazy.ts'

export interface HttpRequest {
  readonly method: string
  /** A request with a body must include `Content-Length`. */
  readonly headers: Readonly<Record<string, string>>
  readonly body?: AsyncIterable<Uint8Array>
  /**
   * The registry on whose behalf the request is sent. Its TLS settings also apply to its token
   * server and to the hosts that it redirects to.
   */
  readonly registry: { readonly host: string; readonly isInsecure: boolean }
  /** Further CA certificates to trust for this request, in PEM format. */
  readonly authorities?: string | undefined
  /** Time limit for the TCP handshake. */
  readonly connectTimeoutMs?: number | undefined
  readonly signal: AbortSignal
}

/** Sends one request, without following redirects. */
export type Fetcher = (url: string, request: HttpRequest) => Promise<Response>

/** A running total of the response bodies that a transport has read. */
export interface RegistryTraffic {
  receivedBytes: number
}

/** Returns the real transport, whose code and CA certificates are loaded by the first request. */
export function lazyTransport(clock: Clock, traffic?: RegistryTraffic): Fetcher {
  const transport = new Lazy(async () => {
    const { httpTransport } = await import('./http-transport.ts')
    return httpTransport(clock, {
      environment: process.env,
      certsDirectory: CERTS_DIRECTORY,
      traffic,
    })
  })
  return async (url, request) => await (await transport.get())(url, request)
}

/** The directory from which dockerd reads per-registry certificates. */
export const CERTS_DIRECTORY = '/etc/docker/certs.d'
