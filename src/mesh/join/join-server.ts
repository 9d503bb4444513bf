/**
 * The manager's side of joining. Strangers get this far and no further: few at a time, ten seconds
 * to prove that they know a secret, small messages, and a growing wait for an address that fails.
 * Before the proof nothing changes and nothing costly is done: who names no token that there is
 * costs no more than a random number. Then the authority proposes the node record.
 */
import { randomBytes } from 'node:crypto'
import type { Connection } from '@libp2p/interface'
import { delay, type Clock } from '../../base/clock.ts'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { Semaphore } from '../../base/semaphore.ts'
import {
  JOIN_NONCE_BYTES,
  joinCandidates,
  joinProof,
  provenSecret,
  tokenName,
  type JoinCandidate,
  type JoinExchange as ProofContext,
  type JoinSecrets,
  type ProvenSecret,
} from '../../identity/join-proof.ts'
import type { JoinRole } from '../../identity/join-token.ts'
import { nodeIdOf } from '../../identity/peer-id.ts'
import { sourceOf } from '../addresses.ts'
import { deadline } from '../../base/deadline.ts'
import { FailureBackoff } from '../links/failure-backoff.ts'
import { JoinExchange } from './join-exchange.ts'
import {
  JOIN_MESSAGE_BYTES_MAX,
  JOIN_VERSION,
  type JoinHello,
  type JoinMessage,
} from './join-message.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'
import { toWireError } from '../streams/wire-errors.ts'

/** Time for each of the two messages with which a stranger proves that it knows a secret. */
export const JOIN_PROOF_TIMEOUT_MS = 5_000
/** Time for the admission, which waits for Raft, and for its way to the joiner. */
export const JOIN_ADMIT_TIMEOUT_MS = 30_000
/** Admissions at the same time, which contend for the log; more wait for their turn. */
const JOIN_ADMISSIONS_MAX = 16
/**
 * Pause between joiners that do not name their token, as those of the first release: up to 258
 * secrets are tried for each, twice. Those beyond have to wait, and soon for too long.
 */
const UNNAMED_PAUSE_MS = 100

/** A node that proved a secret. */
export interface Joiner {
  readonly nodeId: string
  readonly peerId: string
  /** What its secret stands for. */
  readonly role: JoinRole
  /** The one-time secret that it proved; absent when it proved the role's own. */
  readonly once?: string
  /** What it says of itself; not checked. */
  readonly details: unknown
}

/** What came of the proofs. */
type Proven = ProvenSecret & { readonly details: unknown }

/** What joining means to the cluster. Each call may be answered differently than the one before. */
export interface JoinAuthority {
  rootPublicKey(): Uint8Array
  /** This manager's certificate; undefined on other nodes. */
  certificate(): Uint8Array | undefined
  secrets(): JoinSecrets
  /** Makes the joiner a member; what it returns goes to the joiner as msgpack. */
  admit(joiner: Joiner): Promise<unknown>
}

/** What a join server is built from. */
interface JoinServerComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly authority: JoinAuthority
}

/** Answers the join protocol. */
export class JoinServer {
  readonly #clock: Clock
  readonly #log: Logger
  readonly #authority: JoinAuthority
  readonly #peerId: string
  readonly #backoff: FailureBackoff
  readonly #admissions = new Semaphore(JOIN_ADMISSIONS_MAX)
  readonly #named = new NamedSecrets()
  /** When the next joiner that names no token has its turn. */
  #unnamedAtMs = 0

  constructor(components: JoinServerComponents, self: { readonly peerId: string }) {
    this.#clock = components.clock
    this.#log = components.log
    this.#authority = components.authority
    this.#peerId = self.peerId
    this.#backoff = new FailureBackoff(components.clock)
  }

  /** Takes a stream of the join protocol. */
  onStream(stream: MuxedStream, connection: Connection): void {
    const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
    // Owned: it ends within its deadlines, and every operating error in it goes to the joiner.
    void this.#serve(exchange, connection)
  }

  async #serve(exchange: JoinExchange, connection: Connection): Promise<void> {
    const joinerPeerId = connection.remotePeer.toString()
    const source = sourceOf(connection.remoteAddr.toString())
    let secretProven = false
    try {
      this.#checkLimits(source)
      const proven = await this.#prove(exchange, joinerPeerId)
      secretProven = true
      this.#backoff.forget(source)
      await this.#admit(exchange, connection, proven)
    } catch (error) {
      if (!secretProven && countsAsFailure(error)) this.#backoff.failed(source)
      this.#log.info({ source, joinerPeerId, err: errorText(error) }, 'join refused')
      await this.#refuse(exchange, error)
    }
  }

  #checkLimits(source: string): void {
    const waitMs = this.#backoff.waitMs(source)
    if (waitMs > 0) {
      const seconds = Math.ceil(waitMs / 1000)
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `join: too many failed attempts from ${source}; try again in ${seconds} s`,
      )
    }
  }

  /** Both proofs. @throws UNAUTHENTICATED, FAILED_PRECONDITION, TIMED_OUT, UNAVAILABLE */
  async #prove(exchange: JoinExchange, joinerPeerId: string): Promise<Proven> {
    using limit = deadline(this.#clock, JOIN_PROOF_TIMEOUT_MS, 'join')
    const hello = expectType(await exchange.receive(limit.signal), 'hello')
    if (hello.version !== JOIN_VERSION) {
      throw new SwarmError(
        'FAILED_PRECONDITION',
        `join: protocol version ${hello.version} is not supported`,
      )
    }
    if (hello.nonce.length !== JOIN_NONCE_BYTES) {
      throw new SwarmError('UNAUTHENTICATED', 'join: malformed nonce')
    }
    const context = {
      managerPeerId: this.#peerId,
      joinerPeerId,
      managerNonce: new Uint8Array(randomBytes(JOIN_NONCE_BYTES)),
      joinerNonce: hello.nonce,
    }
    const candidates = await this.#candidates(hello, limit.signal)
    await exchange.send(this.#challenge(context, candidates))
    limit.extend()
    const { proof, details } = expectType(await exchange.receive(limit.signal), 'proof')
    const proven = provenSecret(proof, candidates, context)
    if (proven === undefined) {
      throw new SwarmError('UNAUTHENTICATED', 'join token: the secret is wrong or was rotated')
    }
    return { ...proven, details }
  }

  /** The secrets that the joiner may have. @throws NOT_MANAGER, RESOURCE_EXHAUSTED */
  async #candidates(hello: JoinHello, signal: AbortSignal): Promise<readonly JoinCandidate[]> {
    const secrets = this.#authority.secrets()
    if (hello.token !== undefined) return this.#named.find(secrets, hello.token)
    const now = this.#clock.monotonicMs()
    const waitMs = Math.max(0, this.#unnamedAtMs - now)
    if (waitMs > JOIN_PROOF_TIMEOUT_MS / 2) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        'join: too many nodes are joining; try again shortly',
      )
    }
    this.#unnamedAtMs = now + waitMs + UNNAMED_PAUSE_MS
    if (waitMs > 0) await delay(this.#clock, waitMs, signal)
    return joinCandidates(secrets)
  }

  /** Without a candidate its proofs are random: the joiner checks the swarm's root key first. */
  #challenge(context: ProofContext, candidates: readonly JoinCandidate[]): JoinMessage {
    const certificate = this.#authority.certificate()
    if (certificate === undefined) {
      throw new SwarmError(
        'FAILED_PRECONDITION',
        'join: this node is not a manager; use the address of a manager',
      )
    }
    const proofs = candidates.map(({ secret }) => joinProof(secret, 'manager', context))
    const [workerProof = randomBytes(JOIN_NONCE_BYTES), managerProof = workerProof] = proofs
    return {
      type: 'challenge',
      rootPublicKey: this.#authority.rootPublicKey(),
      certificate,
      nonce: context.managerNonce,
      workerProof,
      managerProof,
      onceProofs: proofs.slice(2),
    }
  }

  async #admit(exchange: JoinExchange, connection: Connection, proven: Proven): Promise<void> {
    using limit = deadline(this.#clock, JOIN_ADMIT_TIMEOUT_MS, 'join')
    const caller = callerOf(connection)
    const { nodeId } = caller
    const admit = (): Promise<unknown> => this.#authority.admit({ ...caller, ...proven })
    const admission = await this.#admissions.run(limit.signal, admit)
    this.#log.info({ nodeId, role: proven.role }, 'node admitted')
    await exchange.send({ type: 'admitted', admission })
    await this.#close(exchange, limit.signal)
  }

  /** Tells the joiner why, if it still listens. */
  async #refuse(exchange: JoinExchange, error: unknown): Promise<void> {
    const wire = toWireError(notManagerIsPrecondition(error))
    using limit = deadline(this.#clock, JOIN_PROOF_TIMEOUT_MS, 'join')
    try {
      await exchange.send({ type: 'refused', ...wire })
    } catch (sending) {
      if (!isSwarmError(sending, 'UNAVAILABLE')) throw sending
      return
    }
    await this.#close(exchange, limit.signal)
  }

  /** Waits until what was sent has left; the joiner may hang up before. */
  async #close(exchange: JoinExchange, signal: AbortSignal): Promise<void> {
    try {
      await exchange.close(signal)
    } catch (error) {
      exchange.abort(error instanceof Error ? error : new Error(errorText(error)))
    }
  }
}

/** The secrets by the names of their tokens, computed once for as long as they stay. */
class NamedSecrets {
  #secrets: JoinSecrets | undefined
  #byName: ReadonlyMap<string, JoinCandidate> = new Map()

  /** The one that is meant; none when there is no such token. */
  find(secrets: JoinSecrets, name: Uint8Array): readonly JoinCandidate[] {
    const { worker, manager, once } = this.#secrets ?? {}
    if (worker !== secrets.worker || manager !== secrets.manager || once !== secrets.once) {
      const named = joinCandidates(secrets).map((one) => [hex(tokenName(one.secret)), one] as const)
      this.#byName = new Map(named)
      this.#secrets = secrets
    }
    const found = this.#byName.get(hex(name))
    return found === undefined ? [] : [found]
  }
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

/** Who calls, as its key says. @throws UNAUTHENTICATED */
export function callerOf({ remotePeer }: Connection): Pick<Joiner, 'nodeId' | 'peerId'> {
  const publicKey = remotePeer.publicKey?.raw
  if (publicKey === undefined) {
    throw new SwarmError('UNAUTHENTICATED', 'join: the peer id contains no Ed25519 key')
  }
  return { nodeId: nodeIdOf(publicKey), peerId: remotePeer.toString() }
}

/** The message if it is of `type`. @throws UNAUTHENTICATED the other side is out of turn */
export function expectType<T extends JoinMessage['type']>(
  message: JoinMessage,
  type: T,
): Extract<JoinMessage, { readonly type: T }> {
  if (message.type !== type) {
    throw new SwarmError('UNAUTHENTICATED', `join: received ${message.type} instead of ${type}`)
  }
  return message as Extract<JoinMessage, { readonly type: T }>
}

/** An authority that cannot open its secrets belongs to a node that is not a manager. */
function notManagerIsPrecondition(error: unknown): unknown {
  if (!isSwarmError(error, 'NOT_MANAGER')) return error
  return new SwarmError(
    'FAILED_PRECONDITION',
    'join: this node is not a manager; use the address of a manager',
  )
}

/** What a stranger can cause: a wrong proof, silence, a broken exchange. */
function countsAsFailure(error: unknown): boolean {
  return (
    isSwarmError(error, 'UNAUTHENTICATED') ||
    isSwarmError(error, 'TIMED_OUT') ||
    isSwarmError(error, 'UNAVAILABLE')
  )
}
