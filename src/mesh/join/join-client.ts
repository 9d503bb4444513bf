/**
 * The joining node's side of the join protocol. It connects to a manager with its own key, checks
 * that the cluster's root key certifies that manager, and proves that it knows the token's secret.
 * Nothing changes on this node until it is admitted. The temporary libp2p host does not listen and
 * is always stopped.
 */
import type { Connection } from '@libp2p/interface'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import { verifyCertificate } from '../../identity/certificate.ts'
import { rootDigest } from '../../identity/cluster-root.ts'
import {
  isJoinProof,
  JOIN_NONCE_BYTES,
  joinProof,
  tokenId,
  type JoinExchange as ProofContext,
} from '../../identity/join-proof.ts'
import { parseJoinToken, type JoinToken } from '../../identity/join-token.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { buildMultiaddr, describeMultiaddr, parseHostPort } from '../addresses.ts'
import { deadline, type Deadline } from '../../base/deadline.ts'
import { startHost, type Host } from '../transport/host.ts'
import { JoinExchange } from './join-exchange.ts'
import {
  ADMISSION_BYTES_MAX,
  JOIN_PROTOCOL,
  JOIN_VERSION,
  type JoinChallenge,
  type JoinMessage,
} from './join-message.ts'
import { expectType, JOIN_ADMIT_TIMEOUT_MS, JOIN_PROOF_TIMEOUT_MS } from './join-server.ts'
import { fromWireError } from '../streams/wire-errors.ts'
import type { BaseComponents } from '../../base/components.ts'

interface JoinOptions {
  /** The node's Ed25519 seed, 32 bytes. The node keeps this key as a member. */
  readonly privateKeySeed: Uint8Array
  /** Managers to try in order, as `host:port` or multiaddrs. */
  readonly addresses: readonly string[]
  /**
   * Whether the addresses came from discovery rather than from the user. If so, an authentication
   * failure at one address does not stop the others from being tried.
   */
  readonly areHints?: boolean
  /** `SWMTKN-1-…`. */
  readonly token: string
  /** The node's description of itself, sent as msgpack to the manager's `JoinAuthority`. */
  readonly details: unknown
  readonly signal?: AbortSignal
}

interface JoinComponents extends BaseComponents {
  /** Starts the transport. Defaults to libp2p, which simulations replace. */
  readonly startHost?: typeof startHost
}

/** The result of a successful join. */
interface JoinResult {
  /** The value that `JoinAuthority.admit` returned on the manager. */
  readonly admission: unknown
  /** The root key that the token pinned. */
  readonly rootPublicKey: Uint8Array
  /** The multiaddr and peer ID of the manager that admitted the node. */
  readonly address: string
  readonly managerPeerId: string
}

/**
 * Joins through the first address that admits this node.
 * @throws INVALID_ARGUMENT if the token or an address is malformed
 * @throws UNAUTHENTICATED for the wrong cluster, an invalid manager certificate or a wrong secret
 * @throws UNAVAILABLE if no address answers
 * @throws FAILED_PRECONDITION if only workers answer
 * @throws any error that the manager's `JoinAuthority` threw
 */
export async function join(components: JoinComponents, options: JoinOptions): Promise<JoinResult> {
  const token = parseJoinToken(options.token)
  if (options.addresses.length === 0) {
    throw new SwarmError('INVALID_ARGUMENT', 'join: the address of a manager is required')
  }
  const addresses = options.addresses.map(normaliseAddress)
  const gate = { isMember: () => false, admitsNonMembers: () => false }
  const { privateKeySeed } = options
  const start = components.startHost ?? startHost
  const host = await start(components, { privateKeySeed, listenAddresses: [] }, gate)
  try {
    const attempt = new JoinAttempt(components, host, token, options)
    return await joinFirstAvailable(attempt, addresses, options.areHints === true)
  } finally {
    await host.stop()
  }
}

/**
 * Tries each address in turn. Unless the addresses are only hints, it moves on only after an error
 * that might not occur with another manager.
 */
async function joinFirstAvailable(
  attempt: JoinAttempt,
  addresses: readonly string[],
  areHints: boolean,
): Promise<JoinResult> {
  const errors: SwarmError[] = []
  for (const address of addresses) {
    try {
      return await attempt.joinVia(address)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (!areHints && !RETRY_ELSEWHERE_CODES.has(error.code)) throw error
      errors.push(error)
    }
  }
  throw combineErrors(errors)
}

const RETRY_ELSEWHERE_CODES: ReadonlySet<string> = new Set([
  'UNAVAILABLE',
  'TIMED_OUT',
  'FAILED_PRECONDITION',
  'RESOURCE_EXHAUSTED',
  'NO_LEADER',
  'SHUTTING_DOWN',
])

function combineErrors(errors: readonly SwarmError[]): SwarmError {
  const primary = errors.find((error) => error.code !== 'UNAVAILABLE') ?? errors[0]
  if (primary === undefined || errors.length === 1) {
    return primary ?? new SwarmError('INTERNAL', 'join: no address was tried')
  }
  return new SwarmError(primary.code, errors.map((error) => errorText(error)).join('; '))
}

class JoinAttempt {
  readonly #components: JoinComponents
  readonly #host: Host
  readonly #token: JoinToken
  readonly #options: JoinOptions
  readonly #peerId: string

  constructor(components: JoinComponents, host: Host, token: JoinToken, options: JoinOptions) {
    this.#components = components
    this.#host = host
    this.#token = token
    this.#options = options
    this.#peerId = nodeKey(options.privateKeySeed).peerId
  }

  async joinVia(address: string): Promise<JoinResult> {
    const { clock } = this.#components
    // The deadline is extended for each step, because each can take seconds on a slow link.
    using timeout = deadline(clock, JOIN_PROOF_TIMEOUT_MS, `join ${address}`, this.#options.signal)
    const connection = await this.#connect(address, timeout)
    try {
      timeout.extend()
      const stream = await connection.newStream(JOIN_PROTOCOL, { signal: timeout.signal })
      timeout.extend()
      const exchange = new JoinExchange(stream, ADMISSION_BYTES_MAX)
      const rootPublicKey = await this.#authenticate(exchange, connection, timeout.signal)
      const admission = await this.#receiveAdmission(exchange, address)
      const managerPeerId = connection.remotePeer.toString()
      return { admission, rootPublicKey, address, managerPeerId }
    } catch (error) {
      throw isSwarmError(error) && error.code !== 'UNAVAILABLE'
        ? error
        : unreachableError(address, error)
    } finally {
      connection.abort(new SwarmError('ABORTED', 'join: done'))
    }
  }

  async #connect(address: string, { signal, extend }: Deadline): Promise<Connection> {
    try {
      return await this.#host.dial(address, undefined, signal, extend)
    } catch (error) {
      if (isSwarmError(signal.reason, 'ABORTED')) throw signal.reason
      throw unreachableError(address, signal.aborted ? signal.reason : simplifyDialError(error))
    }
  }

  /** Authenticates the manager, then sends this node's proof. Returns the cluster's root key. */
  async #authenticate(
    exchange: JoinExchange,
    connection: Connection,
    signal: AbortSignal,
  ): Promise<Uint8Array> {
    const joinerNonce = this.#components.random.bytes(JOIN_NONCE_BYTES)
    const token = tokenId(this.#token.secret)
    await exchange.send({ type: 'hello', version: JOIN_VERSION, nonce: joinerNonce, token })
    const challenge = expectType(throwIfRefused(await exchange.receive(signal)), 'challenge')
    const context: ProofContext = {
      managerPeerId: connection.remotePeer.toString(),
      joinerPeerId: this.#peerId,
      managerNonce: challenge.nonce,
      joinerNonce,
    }
    this.#checkManager(challenge, context)
    const proof = joinProof(this.#token.secret, 'joiner', context)
    await exchange.send({ type: 'proof', proof, details: this.#options.details })
    return Uint8Array.from(challenge.rootPublicKey)
  }

  #checkManager(challenge: JoinChallenge, context: ProofContext): void {
    const actual = rootDigest(challenge.rootPublicKey)
    if (actual !== this.#token.rootDigest) {
      throw new SwarmError(
        'UNAUTHENTICATED',
        `the join token is for cluster ${this.#token.rootDigest}, but the manager is in ${actual}`,
      )
    }
    const { peerId } = verifyCertificate(challenge.rootPublicKey, challenge.certificate)
    if (peerId !== context.managerPeerId) {
      throw new SwarmError('UNAUTHENTICATED', 'the manager certificate belongs to another node')
    }
    const { secret } = this.#token
    const { workerProof, managerProof, onceProofs } = challenge
    const proofs = [workerProof, managerProof, ...onceProofs]
    if (!proofs.some((proof) => isJoinProof(proof, secret, 'manager', context))) {
      throw new SwarmError(
        'UNAUTHENTICATED',
        'join token: invalid or rotated secret; get a current token with skein swarm join-token',
      )
    }
  }

  async #receiveAdmission(exchange: JoinExchange, address: string): Promise<unknown> {
    const { clock } = this.#components
    const { signal } = this.#options
    using timeout = deadline(clock, JOIN_ADMIT_TIMEOUT_MS, `join ${address}: admission`, signal)
    const message = throwIfRefused(await exchange.receive(timeout.signal))
    return expectType(message, 'admitted').admission
  }
}

function throwIfRefused(message: JoinMessage): JoinMessage {
  if (message.type === 'refused') throw fromWireError(message.code, message.message)
  return message
}

/** Shortens libp2p's error for a refused connection, which states the address twice. */
function simplifyDialError(error: unknown): unknown {
  const isRefused = errorText(error).includes('ECONNREFUSED')
  return isRefused ? new Error('connection refused (ECONNREFUSED)') : error
}

function unreachableError(address: string, cause: unknown): SwarmError {
  const message = `cannot reach the manager at ${describeMultiaddr(address)}`
  return new SwarmError('UNAVAILABLE', message, { cause })
}

function normaliseAddress(address: string): string {
  return address.startsWith('/') ? address : buildMultiaddr(parseHostPort(address))
}
