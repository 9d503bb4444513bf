/**
 * Signs identities on a manager. It decides from its own replica, so it also works without a
 * leader. A manager that is cut off may therefore sign for a task that has since ended, but only
 * for the node that ran it, and with a root that the rest of the swarm drops if it revokes that
 * node. It refuses a node whose replica has a newer authority than its own.
 */
import { createPublicKey } from 'node:crypto'
import { BoundedMap } from '../../../base/bounded-map.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, invalidArgument } from '../../../base/errors.ts'
import { TokenBuckets } from '../../../base/token-buckets.ts'
import type { SealedSpecs } from '../../../cluster/keys/sealed-specs.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import { spiffeId } from '../../../store/specs/spiffe-id.ts'
import { readAuthority, signerOf } from '../../../store/spiffe-authority.ts'
import type { IdentityAuthority } from '../../../store/tables/identity-authority.ts'
import { noDataKeyError } from '../../../store/tables/manager-keys.ts'
import { CONTENT } from '../../../store/tables/secrets.ts'
import { isTerminal, type Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { untilStore } from '../../../store/until-store.ts'
import { findActiveTask, isStopping } from '../active-task.ts'
import { TOKEN_LIFETIME_MS, RootKeys } from './root-keys.ts'
import { SigningTime } from './signing-time.ts'
import type { JwtRequest, X509Request, JwtResponse, X509Response } from '../methods.ts'

/**
 * Requests per node. A burst covers a node that renews the identities of all its services. Tokens
 * are counted separately, so that containers cannot use up their node's requests for certificates.
 */
export const REQUEST_LIMIT = { burst: 500, perSecond: 50 }

/** How long a request waits for its task and the authority to reach this replica. */
export const CATCH_UP_MS = 3_000

/** Time that a task may need to drain its connections, in addition to its stop grace period. */
const STOPPING_MS = 60_000
const STOPPING_TASKS_MAX = 10_000

/** The length of a P-256 SubjectPublicKeyInfo with an uncompressed point. */
const PUBLIC_KEY_BYTES = 91

export interface IssuerComponents {
  readonly store: StoreView
  readonly sealedSpecs: Pick<SealedSpecs, 'decryptSecret'>
  readonly mesh: Pick<Mesh, 'peers' | 'request'>
  readonly clock: Clock
}

/** A response, with the version of the authority that signed it. */
export type Versioned<T> = T & { readonly version: number }

interface Grant {
  readonly task: Task
  readonly spiffeId: string
  readonly authority: IdentityAuthority
}

export class Issuer {
  readonly #components: IssuerComponents
  readonly #buckets: TokenBuckets
  readonly #time: SigningTime
  /** The monotonic time of the first request for each task after it began to stop. */
  readonly #stoppingSinceMs = new BoundedMap<string, number>(STOPPING_TASKS_MAX)
  #keys: RootKeys | undefined

  constructor(components: IssuerComponents) {
    this.#components = components
    this.#buckets = new TokenBuckets(components.clock, REQUEST_LIMIT)
    this.#time = new SigningTime(components)
  }

  /** @throws INVALID_ARGUMENT, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNAVAILABLE */
  async x509(request: X509Request, from: string): Promise<Versioned<X509Response>> {
    this.#charge(from, 'certificates')
    if (!isP256Key(request.publicKey)) {
      throw invalidArgument('identity: invalid publicKey: must be an ECDSA P-256 public key')
    }
    const { task, authority, ...subject } = await this.#authorise(request, from)
    if (isStopping(task)) throw denial(task.id, 'it is being stopped')
    const { lifetimeMs } = authority.spec
    const keys = await this.#keysOf(authority)
    const { nowMs, isGuess: isExpiryGuessed } = await this.#time.now()
    const expiresMs = nowMs + lifetimeMs
    const certificate = await keys.signCertificate({ ...subject, expiresMs }, request.publicKey)
    return { ...subject, certificate, lifetimeMs, isExpiryGuessed, version: authority.meta.version }
  }

  /** @throws the same errors as {@link x509} */
  async jwt(request: JwtRequest, from: string): Promise<Versioned<JwtResponse>> {
    this.#charge(from, 'tokens')
    const { task, authority, ...subject } = await this.#authorise(request, from)
    if (this.#shouldHaveStopped(task)) throw denial(task.id, 'it should have stopped by now')
    const keys = await this.#keysOf(authority)
    const expiresMs = (await this.#time.now()).nowMs + TOKEN_LIFETIME_MS
    const token = await keys.signToken({ ...subject, expiresMs }, request.audience)
    return { ...subject, token, version: authority.meta.version }
  }

  #charge(from: string, kind: 'certificates' | 'tokens'): void {
    const seconds = this.#buckets.take(`${from} ${kind}`)
    if (seconds === 0) return
    const message = `node ${from}: too many requests for ${kind}; try again in ${seconds} s`
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  }

  async #authorise(
    { taskId, version = 0 }: X509Request | JwtRequest,
    from: string,
  ): Promise<Grant> {
    const { store } = this.#components
    const currentAuthority = (): IdentityAuthority | undefined => {
      const found = readAuthority(store)
      return found !== undefined && found.signerId !== '' && found.meta.version >= version
        ? found
        : undefined
    }
    await untilStore(this.#components, CATCH_UP_MS, () => {
      return Boolean(store.get('tasks', taskId)?.nodeId) && currentAuthority() !== undefined
    })
    const named = store.get('tasks', taskId)
    if (named?.nodeId !== from || store.get('nodes', from) === undefined) {
      throw denial(taskId, `it is not assigned to node ${from}`)
    }
    const path = named.spec.RunOptions?.identity
    if (path === undefined) throw denial(taskId, 'it was not started with skein.identity=on')
    // A node names a restarted task's predecessor until its own replica has the restart.
    const task = isTerminal(named.status.state) ? findActiveTask(store, from, named) : named
    if (task === undefined) throw denial(taskId, 'it has ended')
    const authority = currentAuthority()
    if (authority === undefined) {
      throw new SwarmError('UNAVAILABLE', 'identity: this manager does not have the authority yet')
    }
    return { task, authority, spiffeId: spiffeId(authority.spec.trustDomain, path) }
  }

  /** A stopping task may still need tokens, but its node must not be able to prolong that. */
  #shouldHaveStopped(task: Task): boolean {
    if (!isStopping(task)) return false
    const nowMs = this.#components.clock.monotonicMs()
    const sinceMs = this.#stoppingSinceMs.get(task.id) ?? nowMs
    this.#stoppingSinceMs.set(task.id, sinceMs)
    return nowMs - sinceMs > STOPPING_MS + (task.spec.ContainerSpec.StopGracePeriod ?? 0) / 1e6
  }

  async #keysOf(authority: IdentityAuthority): Promise<RootKeys> {
    if (this.#keys?.id === authority.signerId) return this.#keys
    const root = signerOf(authority)
    const content = root && this.#components.sealedSpecs.decryptSecret(root)[CONTENT]
    if (root === undefined || content === undefined) throw noDataKeyError()
    this.#keys = await RootKeys.open(root, content)
    return this.#keys
  }
}

function isP256Key(bytes: Uint8Array): boolean {
  if (bytes.length !== PUBLIC_KEY_BYTES) return false
  try {
    const key = createPublicKey({ key: Buffer.from(bytes), format: 'der', type: 'spki' })
    return key.asymmetricKeyDetails?.namedCurve === 'prime256v1'
  } catch {
    return false
  }
}

function denial(taskId: string, reason: string): SwarmError {
  return new SwarmError(
    'PERMISSION_DENIED',
    `task ${taskId} cannot have an identity, because ${reason}`,
  )
}
