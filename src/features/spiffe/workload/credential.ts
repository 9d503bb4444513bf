/**
 * The key and certificate that a service's tasks share on this node, and their renewal.
 *
 * A certificate is renewed after half of its lifetime on the monotonic clock. The age of a stored
 * one is unknown, so it is renewed immediately. The wall clock can only bring a renewal forward.
 * Until a renewal succeeds, the old certificate is served, even if it has expired: peers enforce
 * expiry, and this node's clock may be the one that is wrong.
 */
import { X509Certificate, generateKeyPairSync } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import type { Timer } from '../../../base/clock.ts'
import { deadline } from '../../../base/deadline.ts'
import { SwarmError, errorText } from '../../../base/errors.ts'
import { RetryLoop } from '../../../base/retry-loop.ts'
import { spiffeId as formatId } from '../../../store/specs/spiffe-id.ts'
import { isIssuedBy, type TrustBundle } from '../trust-bundle.ts'
import type { CredentialFiles, Svid } from './credential-files.ts'
import type { X509Response } from '../methods.ts'
import type { BaseComponents } from '../../../base/components.ts'

const BACKOFF = { backoffMinMs: 500, backoffMaxMs: 60_000 }

/** How often the wall clock is consulted, and so how often a wrong one can cause a renewal. */
export const WALL_CHECK_MS = 10 * 60_000

/** How long a task waits for the renewal of an invalid certificate before it starts anyway. */
const RENEWAL_WAIT_MS = 2_000

export interface CredentialComponents extends BaseComponents {
  readonly files: Pick<CredentialFiles, 'read' | 'write'>
  /** Returns the replica's bundle and index. */
  readonly readBundle: () => { readonly bundle: TrustBundle | undefined; readonly index: number }
  readonly requestCertificate: (publicKey: Uint8Array, signal: AbortSignal) => Promise<X509Response>
}

interface CredentialOptions {
  /** The name of its file. */
  readonly name: string
  /** The path of its SPIFFE ID. */
  readonly path: string
}

/** When this daemon received the certificate, on the monotonic clock. */
interface Receipt {
  readonly atMs: number
  readonly lifetimeMs: number
}

export class Credential {
  readonly #components: CredentialComponents
  readonly #options: CredentialOptions
  readonly #loop: RetryLoop
  readonly #stopping = new AbortController()
  /** Emits `change` when `svid` has changed or an attempt has ended. */
  readonly #events = new EventEmitter().setMaxListeners(0)
  #svid: Svid | undefined
  /** The version that is on disk. */
  #saved: Svid | undefined
  #receipt: Receipt | undefined
  /** Why the last renewal failed, if it did. */
  #failure: string | undefined
  #timer: Timer | undefined

  private constructor(components: CredentialComponents, options: CredentialOptions, svid?: Svid) {
    this.#components = components
    this.#options = options
    this.#svid = svid
    this.#saved = svid
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#isDue() || this.#svid !== this.#saved,
      attempt: (failures) => this.#attempt(failures),
    })
    this.refresh()
  }

  /** Loads the stored certificate, if there is a readable one, and starts renewing it. */
  static async open(
    components: CredentialComponents,
    options: CredentialOptions,
  ): Promise<Credential> {
    const svid = await components.files.read(options.name).catch((error: unknown) => {
      components.log.warn({ err: error, identity: options.path }, 'cannot read a stored identity')
      return undefined
    })
    return new Credential(components, options, svid)
  }

  get path(): string {
    return this.#options.path
  }

  get svid(): Svid | undefined {
    return this.#svid
  }

  /** The end of the certificate's validity as a wall time, if there is a certificate. */
  get expiryMs(): number | undefined {
    return this.#svid && expiryOf(this.#svid)
  }

  /** Whether peers will accept the certificate, as far as this node can tell. */
  get isValid(): boolean {
    return this.#svid !== undefined && this.defect === undefined
  }

  /** Says why peers will not accept the identity. The first request gets time to succeed. */
  get defect(): string | undefined {
    const svid = this.#svid
    if (svid === undefined) return this.#failure && 'has no certificate'
    const isTooOld = this.#receipt !== undefined && this.#ageMs() >= this.#receipt.lifetimeMs
    if (isTooOld || this.#components.clock.wallMs() > expiryOf(svid)) return 'has expired'
    const isTrusted = svid.bundle.roots.some((root) => isIssuedBy(svid.certificate, root))
    return isTrusted ? undefined : 'is no longer trusted'
  }

  /** Explains why the certificate is missing, invalid or overdue, if it is. */
  get problem(): string | undefined {
    const { defect } = this
    if (defect === undefined && this.#failure === undefined) return undefined
    const cause =
      this.#failure ??
      (this.#isDue() ? 'it is being renewed' : 'check the clocks of this node and the managers')
    return `the SPIFFE identity ${this.path} ${defect ?? 'cannot be renewed'}: ${cause}`
  }

  /** @throws if `signal` aborts */
  async untilChanged(signal: AbortSignal): Promise<void> {
    await once(this.#events, 'change', { signal })
  }

  /** Resolves when a task can start. `onWaiting` is called with each new reason for waiting. */
  async untilUsable(onWaiting: (reason: string) => unknown, signal: AbortSignal): Promise<void> {
    if (this.#svid !== undefined && !this.isValid) await this.#tryRenewal(signal)
    let reported: string | undefined
    while (this.#svid === undefined) {
      if (this.#failure === reported) await this.untilChanged(signal)
      else await onWaiting(`waiting for its SPIFFE identity: ${(reported = this.#failure)}`)
    }
  }

  /** Adopts the replica's bundle, and starts a renewal if one is due. */
  refresh(): void {
    this.#adoptBundle()
    // In the other order, a renewal that becomes due in between would get neither.
    this.#scheduleRefresh()
    this.#loop.restart(0)
  }

  #adoptBundle(): void {
    const { bundle, index } = this.#components.readBundle()
    const svid = this.#svid
    const isNewer = svid !== undefined && bundle !== undefined && index >= svid.bundleIndex
    if (isNewer && !isDeepStrictEqual(comparable(bundle), comparable(svid.bundle))) {
      this.#svid = { ...svid, bundle, bundleIndex: index }
      this.#events.emit('change')
    }
  }

  /** Cuts the backoff short, because a manager may be reachable again. */
  retrySoon(): void {
    this.#loop.nudge()
  }

  /** Stops renewing. The file is kept. */
  async close(): Promise<void> {
    this.#stopping.abort()
    this.#loop.stop()
    await this.#loop.settled()
    this.#timer?.cancel()
  }

  async #tryRenewal(signal: AbortSignal): Promise<void> {
    using timeout = deadline(this.#components.clock, RENEWAL_WAIT_MS, 'renewal', signal)
    this.#loop.scheduleWithin(0)
    try {
      if (this.#isDue()) await this.untilChanged(timeout.signal)
    } catch (error) {
      if (signal.aborted) throw error
    }
  }

  #ageMs(): number {
    return this.#components.clock.monotonicMs() - (this.#receipt?.atMs ?? 0)
  }

  #isDue(): boolean {
    if (this.#svid === undefined || this.#receipt === undefined) return true
    const halfMs = this.#receipt.lifetimeMs / 2
    const ageMs = this.#ageMs()
    if (ageMs >= halfMs || this.#isSuperseded(this.#svid)) return true
    const isOldByWallClock = this.#components.clock.wallMs() > expiryOf(this.#svid) - halfMs
    return ageMs >= WALL_CHECK_MS && isOldByWallClock
  }

  /** Whether the trust domain or the root that signs has changed. */
  #isSuperseded({ spiffeId, certificate, bundle }: Svid): boolean {
    const signer = bundle.roots.at(-1)
    if (signer === undefined || spiffeId !== this.#idIn(bundle)) return true
    return !isIssuedBy(certificate, signer)
  }

  /** Whether the new certificate expires sooner only because the managers' clocks are behind. */
  #isStepBack(response: X509Response): boolean {
    const svid = this.#svid
    if (svid === undefined || !this.isValid || this.#isSuperseded(svid)) return false
    const expiryMs = expiryOf(response)
    if (expiryMs >= expiryOf(svid)) return false
    return response.isExpiryGuessed || expiryMs < this.#components.clock.wallMs()
  }

  #idIn({ trustDomain }: TrustBundle): string {
    return formatId(trustDomain, this.#options.path)
  }

  #scheduleRefresh(): void {
    this.#timer?.cancel()
    if (this.#receipt === undefined || this.#isDue()) return
    const leftMs = Math.ceil(this.#receipt.lifetimeMs / 2 - this.#ageMs())
    const delayMs = Math.min(Math.max(0, leftMs), WALL_CHECK_MS)
    this.#timer = this.#components.clock.after(delayMs, () => this.refresh())
  }

  /** Never rejects. */
  async #attempt(failures: number): Promise<void> {
    const { log } = this.#components
    const identity = this.#options.path
    // A changed bundle must not wait for a manager to be saved.
    await this.#save(this.#svid)
    try {
      if (this.#isDue()) await this.#renew()
      this.#failure = undefined
    } catch (error) {
      if (this.#stopping.signal.aborted) return
      this.#failure = errorText(error)
      if (failures === 0) log.warn({ err: this.#failure, identity }, 'cannot renew an identity')
    }
    this.#scheduleRefresh()
    this.#events.emit('change')
  }

  async #renew(): Promise<void> {
    const { clock, log, readBundle, requestCertificate } = this.#components
    const { publicKey, privateKey } = generateKeyPairSync('ec', {
      namedCurve: 'P-256',
      publicKeyEncoding: { type: 'spki', format: 'der' },
      privateKeyEncoding: { type: 'pkcs8', format: 'der' },
    })
    const atMs = clock.monotonicMs()
    const response = await requestCertificate(publicKey, this.#stopping.signal)
    const { spiffeId, certificate, lifetimeMs } = response
    const { bundle, index: bundleIndex } = readBundle()
    if (bundle === undefined || spiffeId !== this.#idIn(bundle)) {
      throw new SwarmError('UNAVAILABLE', `a manager issued the unexpected identity ${spiffeId}`)
    }
    if (this.#isStepBack(response)) {
      const message = "the managers' clocks are behind, so a new certificate would expire sooner"
      throw new SwarmError('UNAVAILABLE', message)
    }
    const svid = { spiffeId, certificate, privateKey, bundle, bundleIndex }
    // Save it first, so that no task starts with an identity that a power cut would lose.
    await this.#save(svid)
    this.#svid = svid
    this.#receipt = { atMs, lifetimeMs }
    // The bundle may have changed during the write.
    this.#adoptBundle()
    log.info({ identity: spiffeId }, 'received a certificate')
  }

  /** A failure is logged and retried, because a full disk must not let a certificate expire. */
  async #save(svid: Svid | undefined): Promise<void> {
    if (svid === undefined || svid === this.#saved) return
    const { name, path: identity } = this.#options
    try {
      await this.#components.files.write(name, svid)
      this.#saved = svid
    } catch (error) {
      this.#components.log.error({ err: error, identity }, 'cannot store an identity')
    }
  }
}

function expiryOf({ certificate }: Pick<Svid, 'certificate'>): number {
  return new X509Certificate(certificate).validToDate.getTime()
}

/** A stored bundle has Buffers where the replica's may have plain byte arrays. */
function comparable({ trustDomain, roots, jwks }: TrustBundle): unknown[] {
  return [trustDomain, Buffer.concat(roots), jwks]
}
