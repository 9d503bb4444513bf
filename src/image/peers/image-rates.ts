/**
 * Per-network bandwidth limits for image transfers (`--image-rate`), which leave capacity for
 * urgent traffic on a slow link such as radio. All links to a network share its limit, across both
 * directions.
 */
import { BlockList, isIP } from 'node:net'
import type { Clock } from '../../base/clock.ts'
import { RateLimit } from '../../base/rate-limit.ts'
import type { Fetcher, HttpRequest } from '../registry/transport/fetcher.ts'

/** The pseudo-network that `--image-rate` uses for all registries, whatever their address. */
export const REGISTRY_NETWORK = 'registry'

/** Minimum rate in bytes per second. Any slower, and downloads would appear to have stalled. */
export const IMAGE_RATE_MIN = 1_000

/** Bandwidth limit for image transfers to and from a network. */
export interface NetworkRate {
  /**
   * A CIDR such as `10.0.0.0/8`, an address, or {@link REGISTRY_NETWORK}. Empty for the default.
   */
  readonly network: string
  /** Infinity means unlimited. */
  readonly bytesPerSecond: number
  /** The option as the user typed it. */
  readonly text: string
}

/** Undefined means unlimited. */
type Limit = RateLimit | undefined

interface Network {
  readonly addresses: BlockList
  /** Prefix length in bits. */
  readonly prefix: number
  readonly limit: Limit
}

export class ImageRates {
  readonly #clock: Clock
  /** The limits that other nodes have requested, by node ID. */
  readonly #requested = new Map<string, RateLimit>()
  /** Sorted with the most specific network first. */
  readonly #networks: readonly Network[]
  readonly #defaultLimit: Limit
  readonly #registryLimit: Limit

  constructor(clock: Clock, rates: readonly NetworkRate[]) {
    this.#clock = clock
    const limits = new Map<string, Limit>()
    for (const { network, bytesPerSecond } of rates) {
      const isLimited = Number.isFinite(bytesPerSecond)
      limits.set(network, isLimited ? new RateLimit(clock, bytesPerSecond) : undefined)
    }
    this.#defaultLimit = limits.get('')
    this.#registryLimit = limits.has(REGISTRY_NETWORK)
      ? limits.get(REGISTRY_NETWORK)
      : this.#defaultLimit
    this.#networks = [...limits]
      .flatMap(([network, limit]) =>
        isIP(network.split('/')[0] ?? '') ? [{ network, limit }] : [],
      )
      .map(({ network, limit }) => parseNetwork(network, limit))
      .toSorted((a, b) => b.prefix - a.prefix)
  }

  /** Returns the limit for a link to `address`. The default does not apply within a site. */
  limitFor(address: string | undefined, { isWithinSite = false } = {}): Limit {
    const defaultLimit = isWithinSite ? undefined : this.#defaultLimit
    if (address === undefined || isIP(address) === 0) return defaultLimit
    const found = this.#networks.find(({ addresses }) => addresses.check(address, family(address)))
    return found === undefined ? defaultLimit : found.limit
  }

  /** Returns the limiter shared by all downloads of a node that asked to be sent data at `rate`. */
  requestedBy(nodeId: string, rate: number | undefined): Limit {
    if (rate === undefined || rate < IMAGE_RATE_MIN) return undefined
    const existing = this.#requested.get(nodeId)
    if (existing?.bytesPerSecond === rate) return existing
    const limit = new RateLimit(this.#clock, rate)
    this.#requested.set(nodeId, limit)
    return limit
  }

  /** Wraps `fetch` with the rate limit for registries. */
  throttle(fetch: Fetcher): Fetcher {
    const limit = this.#registryLimit
    return limit === undefined
      ? fetch
      : (url, request) => throttledFetch(fetch, limit, { url, request })
  }
}

function parseNetwork(network: string, limit: Limit): Network {
  const [address = '', bits] = network.split('/')
  const prefix = Number(bits ?? (isIP(address) === 4 ? 32 : 128))
  const addresses = new BlockList()
  addresses.addSubnet(address, prefix, family(address))
  return { addresses, prefix, limit }
}

function family(address: string): 'ipv4' | 'ipv6' {
  return isIP(address) === 4 ? 'ipv4' : 'ipv6'
}

async function throttledFetch(
  fetch: Fetcher,
  limit: RateLimit,
  { url, request }: { readonly url: string; readonly request: HttpRequest },
): Promise<Response> {
  const { body, signal } = request
  const response = await fetch(url, {
    ...request,
    ...(body && { body: limit.throttle(body, signal) }),
  })
  if (response.body === null) return response
  const throttle = new TransformStream<Uint8Array, Uint8Array>({
    async transform(chunk, controller) {
      for await (const piece of limit.throttle([chunk], signal)) controller.enqueue(piece)
    },
  })
  return new Response(response.body.pipeThrough(throttle), response)
}
