/**
 * How fast images may travel, by network (`--image-rate`): a radio link is to have room for what
 * cannot wait. All links into one network share its rate, in both directions together.
 */
import { BlockList, isIP } from 'node:net'
import type { Clock } from '../../../base/clock.ts'
import { RateLimit } from '../../../base/rate-limit.ts'
import { IMAGE_RATE_MIN, REGISTRY_NETWORK } from '../../options.ts'
import type { NetworkRate } from '../../options.ts'
import type { Fetcher } from '../../../image/registry/registry-client.ts'

/** Undefined: no limit. */
type Limit = RateLimit | undefined

interface Network {
  readonly addresses: BlockList
  /** Bits that its addresses share. */
  readonly prefix: number
  readonly limit: Limit
}

/** The limits of one node. */
export class ImageRates {
  readonly #clock: Clock
  /** What other nodes ask for, by their ids. */
  readonly #asked = new Map<string, RateLimit>()
  /** The most exact first. */
  readonly #networks: readonly Network[]
  readonly #others: Limit
  readonly #registries: Limit

  constructor(clock: Clock, rates: readonly NetworkRate[]) {
    this.#clock = clock
    const limits = new Map<string, Limit>()
    for (const { network, bytesPerSecond } of rates) {
      const isLimited = Number.isFinite(bytesPerSecond)
      limits.set(network, isLimited ? new RateLimit(clock, bytesPerSecond) : undefined)
    }
    this.#others = limits.get('')
    this.#registries = limits.has(REGISTRY_NETWORK) ? limits.get(REGISTRY_NETWORK) : this.#others
    this.#networks = [...limits]
      .flatMap(([network, limit]) =>
        isIP(network.split('/')[0] ?? '') ? [{ network, limit }] : [],
      )
      .map(({ network, limit }) => networkOf(network, limit))
      .toSorted((a, b) => b.prefix - a.prefix)
  }

  /** For links whose other end is there. */
  to(address: string | undefined): Limit {
    if (address === undefined || isIP(address) === 0) return this.#others
    const found = this.#networks.find(({ addresses }) => addresses.check(address, family(address)))
    return found === undefined ? this.#others : found.limit
  }

  /** For all that one node downloads here and wants at that rate. */
  askedBy(nodeId: string, rate: unknown): Limit {
    if (typeof rate !== 'number' || !(rate >= IMAGE_RATE_MIN)) return undefined
    const known = this.#asked.get(nodeId)
    if (known?.bytesPerSecond === rate) return known
    const limit = new RateLimit(this.#clock, rate)
    this.#asked.set(nodeId, limit)
    return limit
  }

  /** `fetch` as registries are asked by it. */
  paced(fetch: Fetcher): Fetcher {
    const limit = this.#registries
    return limit === undefined ? fetch : (url, init) => pacedFetch(fetch, limit, { url, init })
  }
}

function networkOf(network: string, limit: Limit): Network {
  const [address = '', bits] = network.split('/')
  const prefix = Number(bits ?? (isIP(address) === 4 ? 32 : 128))
  const addresses = new BlockList()
  addresses.addSubnet(address, prefix, family(address))
  return { addresses, prefix, limit }
}

function family(address: string): 'ipv4' | 'ipv6' {
  return isIP(address) === 4 ? 'ipv4' : 'ipv6'
}

async function pacedFetch(
  fetch: Fetcher,
  limit: RateLimit,
  { url, init }: { readonly url: string; readonly init: RequestInit },
): Promise<Response> {
  const signal = init.signal ?? undefined
  const answer = await fetch(url, { ...init, ...pacedBody(limit, init) })
  if (answer.body === null) return answer
  const paced = new Response(ReadableStream.from(limit.paced(answer.body, signal)), answer)
  return Object.defineProperty(paced, 'url', { value: answer.url })
}

/** Only pieces of blobs and manifests are bytes; all else is short. */
function pacedBody(limit: RateLimit, { body, headers, signal }: RequestInit): RequestInit {
  if (!(body instanceof Uint8Array)) return {}
  const length = { 'Content-Length': String(body.length) }
  return {
    body: ReadableStream.from(limit.paced([body], signal ?? undefined)),
    headers: { ...Object.fromEntries(new Headers(headers)), ...length },
  }
}
