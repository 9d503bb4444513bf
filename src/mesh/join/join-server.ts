/**
 * The manager's side of the join protocol. Unauthenticated peers are subject to strict limits: a
 * cap on concurrent joins, a ten-second authentication deadline, a maximum message size and a
 * growing backoff for addresses that fail. No state changes and no expensive work is done before
 * authentication: for an unknown token, the manager only has to generate a few random bytes. After
 * authentication, `JoinAuthority` proposes the new node's record to Raft.
 */
import { randomBytes } from 'node:crypto'
import type { Connection } from '@libp2p/interface'
import { delay, type Clock } from '../../base/clock.ts'
import { errorText, isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { Semaphore } from '../../base/semaphore.ts'
import {
  JOIN_NONCE_BYTES,
  joinCandidates,
  joinProof,
  findMatchingSecret,
  tokenId,
  type JoinCandidate,
  type JoinExchange as ProofContext,
  type JoinSecrets,
  type MatchedSecret,
} from '../../identity/join-proof.ts'
import { nodeIdOf } from '../../identity/peer-id.ts'
import { rateLimitKey } from '../addresses.ts'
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
import type { ClockAndLog } from '../../base/components.ts'

/** Timeout for each of the two messages with which a non-member proves that it knows a secret. */
export const JOIN_PROOF_TIMEOUT_MS = 5_000
/** Timeout for committing the admission through Raft and delivering it to the joining node. */
export const JOIN_ADMIT_TIMEOUT_MS = 30_000
/**
 * Maximum number of concurrent admissions, which contend for the Raft log. Further ones are queued.
 */
const JOIN_ADMISSIONS_MAX = 16
/**
 * Minimum interval between legacy (0.1.0) join requests, which carry no token ID. Each one requires
 * trying up to 258 secrets twice. Further requests wait, and are rejected if the wait is too long.
 */
const LEGACY_JOIN_INTERVAL_MS = 100

/** A node that has authenticated with a join secret. */
export interface JoiningNode extends MatchedSecret {
  readonly nodeId: string
  readonly peerId: string
  /** The node's description of itself, unverified. */
  readonly details: unknown
}

/** The result of a successful proof. */
type ProofResult = MatchedSecret & { readonly details: unknown }

/**
 * The cluster state and operations that a join needs. The methods' results may change between
 * calls.
 */
export interface JoinAuthority {
  rootPublicKey(): Uint8Array
  /** Returns this manager's certificate, or undefined if the node is not a manager. */
  certificate(): Uint8Array | undefined
  secrets(): JoinSecrets
  /** Makes the node a member. The return value is sent to the node as msgpack. */
  admit(node: JoiningNode): Promise<unknown>
}

interface JoinServerComponents extends ClockAndLog {
  readonly authority: JoinAuthority
}

/** Serves the join protocol. */
export class JoinServer {
  readonly #clock: Clock
  readonly #log: Logger
  readonly #authority: JoinAuthority
  readonly #peerId: string
  readonly #backoff: FailureBackoff
  readonly #admissions = new Semaphore(JOIN_ADMISSIONS_MAX)
  readonly #secretIndex = new SecretIndex()
  /** Earliest time at which the next join without a token ID may proceed. */
  #nextLegacyJoinMs = 0

  constructor(components: JoinServerComponents, self: { readonly peerId: string }) {
    this.#clock = components.clock
    this.#log = components.log
    this.#authority = components.authority
    this.#peerId = self.peerId
    this.#backoff = new FailureBackoff(components.clock)
  }

  /** Serves one join stream. */
  onStream(stream: MuxedStream, connection: Connection): void {
    const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
    // This promise settles within the deadlines, and every operational error is sent to the peer.
    void this.#serve(exchange, connection)
  }

  async #serve(exchange: JoinExchange, connection: Connection): Promise<void> {
    const joinerPeerId = connection.remotePeer.toString()
    const source = rateLimitKey(connection.remoteAddr.toString())
    let isAuthenticated = false
    try {
      this.#checkLimits(source)
      const matched = await this.#authenticate(exchange, joinerPeerId)
      isAuthenticated = true
      this.#backoff.forget(source)
      await this.#admit(exchange, connection, matched)
    } catch (error) {
      if (!isAuthenticated && countsAsFailure(error)) this.#backoff.recordFailure(source)
      this.#log.info({ source, joinerPeerId, err: error }, 'join refused')
      await this.#reject(exchange, error)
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

  /**
   * Exchanges proofs with the joining node.
   * @throws UNAUTHENTICATED, FAILED_PRECONDITION, TIMED_OUT, UNAVAILABLE
   */
  async #authenticate(exchange: JoinExchange, joinerPeerId: string): Promise<ProofResult> {
    using timeout = deadline(this.#clock, JOIN_PROOF_TIMEOUT_MS, 'join')
    const hello = expectType(await exchange.receive(timeout.signal), 'hello')
    if (hello.version !== JOIN_VERSION) {
      throw preconditionError(`join: protocol version ${hello.version} is not supported`)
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
    const candidates = await this.#candidateSecrets(hello, timeout.signal)
    await exchange.send(this.#buildChallenge(context, candidates))
    timeout.extend()
    const { proof, details } = expectType(await exchange.receive(timeout.signal), 'proof')
    const matched = findMatchingSecret(proof, candidates, context)
    if (matched === undefined) {
      throw new SwarmError('UNAUTHENTICATED', 'join token: invalid or rotated secret')
    }
    return { ...matched, details }
  }

  /**
   * Returns the secrets that the joining node might hold.
   * @throws NOT_MANAGER, RESOURCE_EXHAUSTED
   */
  async #candidateSecrets(
    hello: JoinHello,
    signal: AbortSignal,
  ): Promise<readonly JoinCandidate[]> {
    const secrets = this.#authority.secrets()
    if (hello.token !== undefined) return this.#secretIndex.find(secrets, hello.token)
    const now = this.#clock.monotonicMs()
    const waitMs = Math.max(0, this.#nextLegacyJoinMs - now)
    if (waitMs > JOIN_PROOF_TIMEOUT_MS / 2) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        'join: too many nodes are joining; try again shortly',
      )
    }
    this.#nextLegacyJoinMs = now + waitMs + LEGACY_JOIN_INTERVAL_MS
    if (waitMs > 0) await delay(this.#clock, waitMs, signal)
    // A swarm with labelled tokens does not admit release 0.1.0.
    return joinCandidates({ ...secrets, labelled: [] })
  }

  /**
   * Builds the challenge. If there are no candidate secrets, it contains random proofs, so that the
   * joining node can still check the root key before it finds that its secret is unknown.
   */
  #buildChallenge(context: ProofContext, candidates: readonly JoinCandidate[]): JoinMessage {
    const certificate = this.#authority.certificate()
    if (certificate === undefined) {
      throw preconditionError('join: this node is not a manager; use the address of a manager')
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

  async #admit(
    exchange: JoinExchange,
    connection: Connection,
    matched: ProofResult,
  ): Promise<void> {
    using timeout = deadline(this.#clock, JOIN_ADMIT_TIMEOUT_MS, 'join')
    const caller = callerIdentity(connection)
    const { nodeId } = caller
    const admit = (): Promise<unknown> => this.#authority.admit({ ...caller, ...matched })
    const admission = await this.#admissions.run(timeout.signal, admit)
    this.#log.info({ nodeId, role: matched.role }, 'node admitted')
    await exchange.send({ type: 'admitted', admission })
    await this.#close(exchange, timeout.signal)
  }

  /** Sends the reason for the rejection, if the peer is still connected. */
  async #reject(exchange: JoinExchange, error: unknown): Promise<void> {
    const wire = toWireError(mapNotManager(error))
    using timeout = deadline(this.#clock, JOIN_PROOF_TIMEOUT_MS, 'join')
    try {
      await exchange.send({ type: 'refused', ...wire })
    } catch (sendError) {
      if (!isSwarmError(sendError, 'UNAVAILABLE')) throw sendError
      return
    }
    await this.#close(exchange, timeout.signal)
  }

  /** Flushes and closes the exchange. The peer may disconnect first. */
  async #close(exchange: JoinExchange, signal: AbortSignal): Promise<void> {
    try {
      await exchange.close(signal)
    } catch (error) {
      exchange.abort(error instanceof Error ? error : new Error(errorText(error)))
    }
  }
}

/** Indexes the secrets by token ID, and rebuilds the index only when they change. */
class SecretIndex {
  #secrets: JoinSecrets | undefined
  #byId: ReadonlyMap<string, JoinCandidate> = new Map()

  /**
   * Returns a list that contains the secret with this token ID, or is empty if there is no such
   * token.
   */
  find(secrets: JoinSecrets, id: Uint8Array): readonly JoinCandidate[] {
    const kinds = ['worker', 'manager', 'once', 'labelled'] as const
    if (kinds.some((kind) => this.#secrets?.[kind] !== secrets[kind])) {
      const entries = joinCandidates(secrets).map(
        (candidate) => [toHex(tokenId(candidate.secret)), candidate] as const,
      )
      this.#byId = new Map(entries)
      this.#secrets = secrets
    }
    const found = this.#byId.get(toHex(id))
    return found === undefined ? [] : [found]
  }
}

function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

/**
 * Returns the caller's identity, derived from its key.
 * @throws UNAUTHENTICATED
 */
export function callerIdentity({ remotePeer }: Connection): Pick<JoiningNode, 'nodeId' | 'peerId'> {
  const publicKey = remotePeer.publicKey?.raw
  if (publicKey === undefined) {
    throw new SwarmError('UNAUTHENTICATED', 'join: the peer ID does not contain an Ed25519 key')
  }
  return { nodeId: nodeIdOf(publicKey), peerId: remotePeer.toString() }
}

/**
 * Returns the message, narrowed to `type`.
 * @throws UNAUTHENTICATED if it has another type
 */
export function expectType<T extends JoinMessage['type']>(
  message: JoinMessage,
  type: T,
): Extract<JoinMessage, { readonly type: T }> {
  if (message.type !== type) {
    throw new SwarmError('UNAUTHENTICATED', `join: received ${message.type} instead of ${type}`)
  }
  return message as Extract<JoinMessage, { readonly type: T }>
}

/** Only managers can decrypt the join secrets, so a failure is reported as "not a manager". */
function mapNotManager(error: unknown): unknown {
  if (!isSwarmError(error, 'NOT_MANAGER')) return error
  return preconditionError('join: this node is not a manager; use the address of a manager')
}

/**
 * Whether the error counts towards the address's backoff: a wrong proof, a timeout or a broken
 * exchange, all of which a non-member can cause.
 */
function countsAsFailure(error: unknown): boolean {
  return isSwarmError(error, 'UNAUTHENTICATED', 'TIMED_OUT', 'UNAVAILABLE')
}
