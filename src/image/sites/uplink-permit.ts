/**
 * Lets the nodes of a site fetch a digest over their uplink one at a time. The node with the permit
 * downloads what the site lacks, and the others get it from that node.
 *
 * The arbiter (`permit-arbiter.ts`) is the node with the lowest ID among those that respond. A node
 * that reaches none with a lower ID is its own arbiter, so it never depends on any other node.
 *
 * A holder never waits for another claimant, so there is no deadlock. Unlike chunks, a blob is
 * passed on only when it is complete, so the next node starts it again if the holder dies.
 */
import { backoffMs } from '../../base/backoff.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import { delay } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { deadline, pause } from '../../base/deadline.ts'
import type { ImagePeers } from '../interfaces.ts'
import type { Digest } from '../oci/digest.ts'
import { abortError } from '../single-flight.ts'
import { ownSite, siteNodes } from './source-ranks.ts'
import { PERMIT_METHOD, PermitArbiter, UNKNOWN_BYTES } from './permit-arbiter.ts'
import type { PermitRequest, PermitResponse } from './permit-arbiter.ts'

/** The interval between claims. It doubles while nothing changes. */
const CLAIM_INTERVAL = { minMs: 50, maxMs: 500 }
/** At a large site, the interval is stretched by up to this factor to spare the arbiter. */
const STRETCH_MAX = 6
const NODES_PER_STRETCH = 32
const ARBITER_TIMEOUT_MS = 3_000
/** How long a node that failed to respond, or runs an older release, is not used as the arbiter. */
const ARBITER_RETRY_MS = 30_000
const FAILED_ARBITERS_MAX = 1_024
/** A node that has received nothing for this long fetches the rest without a permit. */
export const PERMIT_WAIT_MAX_MS = 60 * 60_000

interface Components extends ClockAndLog {
  readonly peers: ImagePeers
}

export class UplinkPermits {
  readonly #components: Components
  readonly #arbiter: PermitArbiter
  /** The monotonic time at which each node may be asked again. */
  readonly #failedArbiters = new BoundedMap<string, number>(FAILED_ARBITERS_MAX)

  constructor(components: Components) {
    this.#components = components
    this.#arbiter = new PermitArbiter(components)
  }

  serve(): void {
    this.#arbiter.serve()
  }

  /** Claims a permit until the result is disposed of. Returns undefined outside a site. */
  join(digest: Digest): UplinkPermit | undefined {
    const { peers } = this.#components
    const selfId = peers.sites?.()?.selfId
    if (selfId === undefined || ownSite(peers) === undefined) return undefined
    const send = (request: PermitRequest): Promise<PermitResponse> => this.#send(request, selfId)
    return new UplinkPermit({ ...this.#components, send }, { digest, selfId })
  }

  /** Never rejects. */
  async #send(request: PermitRequest, selfId: string): Promise<PermitResponse> {
    const { clock, log, peers } = this.#components
    const candidates = siteNodes(peers).filter((nodeId) => nodeId < selfId)
    for (const nodeId of candidates.toSorted()) {
      if ((this.#failedArbiters.get(nodeId) ?? 0) > clock.monotonicMs()) continue
      using limit = deadline(clock, ARBITER_TIMEOUT_MS, `node ${nodeId}`)
      try {
        return await peers.request(nodeId, PERMIT_METHOD, request, { signal: limit.signal })
      } catch (error) {
        log.debug({ peer: nodeId, err: error }, 'uplink claim failed')
        this.#failedArbiters.set(nodeId, clock.monotonicMs() + ARBITER_RETRY_MS)
      }
    }
    return this.#arbiter.claim(request, selfId)
  }
}

type PermitComponents = Components & {
  readonly send: (request: PermitRequest) => Promise<PermitResponse>
}

/** This node's claim on the uplink for one digest, which it repeats in the background. */
export class UplinkPermit implements Disposable {
  readonly #components: PermitComponents
  readonly #digest: Digest
  readonly #selfId: string
  #response: PermitResponse = { others: [] }
  #missingBytes: number | null = UNKNOWN_BYTES
  #progress = 0
  #progressAtMs: number
  #isKept = false
  #hasEnded = false
  /** Aborted when the claim changes, which outdates the response and ends the pause. */
  #change = new AbortController()

  constructor(
    components: PermitComponents,
    { digest, selfId }: { readonly digest: Digest; readonly selfId: string },
  ) {
    this.#components = components
    this.#digest = digest
    this.#selfId = selfId
    this.#progressAtMs = components.clock.monotonicMs()
    // `#repeatClaim` is safe to leave unawaited: it never rejects, and ends after one last request.
    void this.#repeatClaim()
  }

  /** Whether this node may use the uplink now. */
  get isMine(): boolean {
    return this.#response.holder === this.#selfId || this.#hasWaitedTooLong()
  }

  /** Whether this node is waiting for the permit, or for another node that has it. */
  get isWaiting(): boolean {
    return !this.isMine && (this.#missingBytes !== null || this.holder !== undefined)
  }

  /** The other node that has the permit, if any. */
  get holder(): string | undefined {
    const { holder } = this.#response
    return holder === this.#selfId ? undefined : holder
  }

  /** Some of the site's other nodes that have part of the content. */
  get others(): readonly string[] {
    return this.#response.others
  }

  /** Changes the claim. Null means that this node does not need the uplink at the moment. */
  setMissingBytes(missingBytes: number | null): void {
    if (missingBytes === this.#missingBytes) return
    this.#missingBytes = missingBytes
    if (this.holder === undefined) this.#response = { others: this.others }
    this.#change.abort()
  }

  /** Must be called whenever data arrives, or else the permit passes to another node. */
  onProgress(): void {
    this.#progress++
    if (!this.#hasWaitedTooLong()) this.#progressAtMs = this.#components.clock.monotonicMs()
  }

  /** Keeps the permit without `onProgress`, during work such as unpacking that ends by itself. */
  setKept(isKept: boolean): void {
    this.#isKept = isKept
  }

  /** Waits for the permit, or until `isDone` returns true. @throws ABORTED */
  async wait(signal: AbortSignal, isDone?: () => Promise<boolean>): Promise<void> {
    for (let round = 0; ; round++) {
      const { isMine } = this
      // The previous holder may have finished just before the permit passed to this node.
      if ((await isDone?.()) === true || isMine) return
      try {
        await delay(this.#components.clock, backoffMs(round, { minMs: 10, maxMs: 200 }), signal)
      } catch {
        throw abortError(this.#digest, signal)
      }
    }
  }

  [Symbol.dispose](): void {
    this.#hasEnded = true
    this.#change.abort()
  }

  #hasWaitedTooLong(): boolean {
    return this.#components.clock.monotonicMs() - this.#progressAtMs > PERMIT_WAIT_MAX_MS
  }

  async #repeatClaim(): Promise<void> {
    const { clock, peers, send } = this.#components
    const digest = this.#digest
    for (let round = 0; !this.#hasEnded; round++) {
      this.#change = new AbortController()
      const { signal } = this.#change
      if (this.#isKept) this.onProgress()
      const { holder } = this.#response
      const claim = { digest, missingBytes: this.#missingBytes, progress: this.#progress }
      const response = await send(holder === undefined ? claim : { ...claim, holder })
      if (!signal.aborted) this.#response = response
      if (signal.aborted || response.holder !== holder) round = 0
      const stretch = Math.min(STRETCH_MAX, 1 + siteNodes(peers).length / NODES_PER_STRETCH)
      await pause(clock, stretch * backoffMs(round, CLAIM_INTERVAL), signal)
    }
    await send({ digest, missingBytes: null, progress: this.#progress })
  }
}
