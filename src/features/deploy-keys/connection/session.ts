/** A client's authenticated connection to one manager. */
import type { Duplex } from 'node:stream'
import type { Connection } from '@libp2p/interface'
import type { Clock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { errorText, isSwarmError, preconditionError, SwarmError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/identifiers.ts'
import { parseBody } from '../../../base/mesh-method.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import { verifyCertificate } from '../../../identity/certificate.ts'
import { decodeSuccessions, newestRoot } from '../../../identity/root-succession.ts'
import { buildMultiaddr, parseHostPort } from '../../../mesh/addresses.ts'
import { API_PROTOCOL, API_STREAMS_MAX } from '../../../mesh/join/client-protocols.ts'
import { LOGIN_PROTOCOL } from '../../../mesh/join/client-protocols.ts'
import { JoinExchange } from '../../../mesh/join/join-exchange.ts'
import { JOIN_MESSAGE_BYTES_MAX } from '../../../mesh/join/join-message.ts'
import { expectType } from '../../../mesh/join/join-server.ts'
import { CongestionWindow } from '../../../mesh/streams/congestion-window.ts'
import { DuplexStream } from '../../../mesh/streams/duplex-stream.ts'
import { fromWireError } from '../../../mesh/streams/wire-errors.ts'
import type { Host } from '../../../mesh/transport/host.ts'
import { toDuplex } from '../../../network/userspace/remote-stream.ts'
import type { KeyString } from './key-string.ts'
import { greetingSchema, keyHint, SILENCE_MS } from './protocol.ts'

/** Timeout for each step of a login. The last one includes the manager's wait for a leader. */
const STEP_TIMEOUT_MS = 10_000
/** Further streams wait. The manager's limit is higher, because it learns of a close later. */
const STREAMS_MAX = API_STREAMS_MAX - 16

export interface SessionComponents {
  readonly clock: Clock
  readonly host: Host
  /** This client's own peer ID. */
  readonly peerId: string
  readonly key: KeyString
  /** Aborts a login. */
  readonly signal: AbortSignal
  /** Receives the addresses that a node names. They are hints, like any other address. */
  readonly onManagers: (addresses: readonly string[]) => void
}

export class KeySession {
  /** Why the session has ended, once it has. */
  endReason: Error | undefined
  readonly address: string
  readonly #clock: Clock
  readonly #connection: Connection
  readonly #window: CongestionWindow
  readonly #streams = new Semaphore(STREAMS_MAX)

  private constructor(clock: Clock, address: string, connection: Connection) {
    this.#clock = clock
    this.address = address
    this.#connection = connection
    this.#window = new CongestionWindow(clock)
  }

  /** @throws UNAUTHENTICATED only if a verified manager has refused the key */
  static async open(components: SessionComponents, address: string): Promise<KeySession> {
    const { clock, host } = components
    using timeout = deadline(clock, STEP_TIMEOUT_MS, 'login', components.signal)
    const { signal, extend } = timeout
    let connection: Connection | undefined
    try {
      const target = buildMultiaddr(parseHostPort(address))
      connection = await host.dial(target, undefined, signal, extend)
      const stream = await connection.newStream(LOGIN_PROTOCOL, { signal })
      const exchange = new JoinExchange(stream, JOIN_MESSAGE_BYTES_MAX)
      extend()
      await verifyManager(components, connection, (body) => ask(exchange, body, signal))
      extend()
      await ask(exchange, { secret: components.key.secret }, signal)
      const session = new KeySession(clock, address, connection)
      void session.#answerHeartbeats(exchange)
      return session
    } catch (error) {
      connection?.abort(new SwarmError('ABORTED', 'login: failed'))
      throw signal.aborted ? signal.reason : error
    }
  }

  /** Opens a connection to the API. Its reads and writes wait until the stream is ready. */
  readonly connect = (): Duplex => {
    const opening = this.#openStream()
    const duplex = toDuplex({
      source: (async function* () {
        yield* (await opening).source
      })(),
      write: async (chunk) => (await opening).write(chunk),
      end: async () => (await opening).end(),
      abort: (reason) => void opening.then((stream) => stream.abort(reason), fail),
    })
    const fail = (error: Error): Duplex => duplex.destroy(error)
    opening.catch(fail)
    return duplex
  }

  close(reason: Error): void {
    this.endReason ??= reason
    this.#connection.abort(reason)
  }

  async #openStream(): Promise<DuplexStream> {
    const clock = this.#clock
    const subject = `new request (at most ${STREAMS_MAX} can run concurrently)`
    using timeout = deadline(clock, SILENCE_MS, subject)
    using held = new DisposableStack()
    held.use(await this.#streams.take(timeout.signal))
    const options = { signal: timeout.signal, maxOutboundStreams: API_STREAMS_MAX }
    const stream = await this.#connection.newStream(API_PROTOCOL, options)
    const components = { clock, window: this.#window, onBytes: () => {} }
    const duplex = new DuplexStream(this.address, stream, components)
    const slot = held.move()
    void duplex.closed().then(() => slot.dispose())
    return duplex
  }

  async #answerHeartbeats(exchange: JoinExchange): Promise<void> {
    try {
      for (;;) {
        using timeout = deadline(this.#clock, SILENCE_MS, 'heartbeat')
        await ask(exchange, {}, timeout.signal)
      }
    } catch (error) {
      this.close(error as Error)
    }
  }
}

/** Checks that the key's root, or a successor of it, has certified the peer as a manager. */
async function verifyManager(
  { key, peerId, onManagers }: SessionComponents,
  connection: Connection,
  send: (body: object) => Promise<unknown>,
): Promise<void> {
  const node = connection.remotePeer.toString()
  const hint = keyHint(sha256Hex(key.secret), { client: peerId, node })
  const reply = await send({ hint }).catch((error: unknown) => {
    // A peer that has not been verified cannot refuse the key for the whole swarm.
    throw isSwarmError(error, 'UNAUTHENTICATED') ? preconditionError(errorText(error)) : error
  })
  const { certificate, roots, managers } = parseBody(greetingSchema, reply, 'its greeting')
  onManagers(managers)
  if (certificate === undefined) throw new SwarmError('NOT_MANAGER', 'it is not a manager')
  try {
    const root = newestRoot(key.rootPublicKey, decodeSuccessions(roots))
    if (verifyCertificate(root, certificate).peerId === node) return
  } catch (error) {
    if (!isSwarmError(error, 'UNAUTHENTICATED')) throw error
  }
  throw preconditionError('it belongs to a different swarm than the key')
}

/** Sends a message and returns the reply. @throws the node's refusal */
async function ask(exchange: JoinExchange, body: object, signal: AbortSignal): Promise<unknown> {
  await rejectOnAbort(signal, exchange.send({ type: 'inquiry', body }))
  const reply = await exchange.receive(signal)
  if (reply.type === 'refused') throw fromWireError(reply.code, reply.message)
  return expectType(reply, 'finding').body
}
