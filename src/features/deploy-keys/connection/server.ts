/**
 * Authenticates the clients of deploy keys on the mesh port, and connects their streams to the API.
 *
 * Invariants: a stream reaches the API only as the key that its connection logged in with; a
 * connection ends as soon as this replica shows that its key was removed or that this node was
 * demoted, and within about `UNCONFIRMED_MS` if the replica can no longer be shown to be current.
 *
 * Failed logins do not slow down their source address, because the secret cannot be guessed and
 * many CI runners share an address.
 */
import { timingSafeEqual } from 'node:crypto'
import type { Duplex } from 'node:stream'
import type { Connection, Stream } from '@libp2p/interface'
import { delay } from '../../../base/clock.ts'
import type { ClockAndLog } from '../../../base/components.ts'
import { deadline, pause, rejectOnAbort } from '../../../base/deadline.ts'
import { isSwarmError, preconditionError, SwarmError } from '../../../base/errors.ts'
import { sha256Hex } from '../../../base/identifiers.ts'
import { parseBody } from '../../../base/mesh-method.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { Caller } from '../../../http/callers.ts'
import { ipOf } from '../../../mesh/addresses.ts'
import { API_STREAMS_MAX } from '../../../mesh/join/client-protocols.ts'
import { JoinExchange } from '../../../mesh/join/join-exchange.ts'
import { expectType } from '../../../mesh/join/join-server.ts'
import { NON_MEMBER_CHECK_MS, NON_MEMBER_STREAMS_MAX } from '../../../mesh/links/non-members.ts'
import { CongestionWindow } from '../../../mesh/streams/congestion-window.ts'
import { DuplexStream } from '../../../mesh/streams/duplex-stream.ts'
import { toWireError } from '../../../mesh/streams/wire-errors.ts'
import { toDuplex } from '../../../network/userspace/remote-stream.ts'
import type { LoopHandle, Loops } from '../../../store/loops/loop.ts'
import { keyCaller, type DeployKey } from '../../../store/tables/deploy-keys.ts'
import { managerAddresses } from './managers.ts'
import { HEARTBEAT_MS, helloSchema, keyHint, loginSchema, SILENCE_MS } from './protocol.ts'

/** Timeout for each of a client's two messages before it is authenticated. */
const LOGIN_TIMEOUT_MS = 10_000
const MESSAGE_BYTES_MAX = 1024
/** How long to wait for the leader, which is long enough for an election. */
const LEADER_TIMEOUT_MS = 5_000
/** Open connections end after this long without an answer from the leader. */
const UNCONFIRMED_MS = 60_000
/** Maximum numbers of authenticated connections to this node. Further logins are refused. */
const CONNECTIONS_MAX = 32
const CONNECTIONS_PER_KEY_MAX = 8
/** At most one failed login is logged in this time. The next line counts the others. */
const FAILURE_LOG_MS = 10_000

interface Components extends ClockAndLog {
  readonly member: Pick<SwarmMember, 'store' | 'role' | 'mesh'> & {
    readonly loops: Loops
    readonly raft: Pick<SwarmMember['raft'], 'read'>
    readonly proofs: Pick<SwarmMember['proofs'], 'ownProof'>
  }
  /** Opens a connection to the API. */
  readonly connect: (caller: Caller) => Duplex
}

interface Session {
  readonly key: DeployKey
  readonly window: CongestionWindow
  /** Aborting it ends the session, and the reason is sent to the client. */
  readonly end: AbortController
}

export class KeyServer implements AsyncDisposable {
  readonly #components: Components
  readonly #sessions = new Map<Connection, Session>()
  readonly #stopping = new AbortController()
  readonly #loop: LoopHandle
  #failures = { loggedMs: -Infinity, omitted: 0 }

  constructor(components: Components) {
    this.#components = components
    this.#loop = components.member.loops.add({
      name: 'deploy key connections',
      runsOn: 'all',
      wakesOn: ['deployKeys', 'nodes'],
      load: () => ({ pass: () => this.#endRevoked() }),
    })
  }

  /** Serves a connection until it ends. Rejects only on a failed assertion. */
  async serve(stream: Stream, connection: Connection): Promise<void> {
    const { clock } = this.#components
    const exchange = new JoinExchange(stream, MESSAGE_BYTES_MAX)
    let isAdmitted = false
    try {
      const session = this.#admit(connection, await this.#authenticate(exchange, connection))
      isAdmitted = true
      await this.#keepAlive(exchange, session)
    } catch (error) {
      const refusal = toWireError(error)
      if (!isAdmitted) this.#logFailure(connection, refusal.message)
      this.#sessions.delete(connection)
      // The client disconnects once it has read the reason. It may have done so already.
      const sent = Promise.allSettled([exchange.send({ type: 'refused', ...refusal })])
      for (const other of connection.streams.filter((open) => open !== stream))
        other.abort(error as Error)
      using timeout = deadline(clock, LOGIN_TIMEOUT_MS, 'refusal', this.#stopping.signal)
      await Promise.allSettled([exchange.receive(timeout.signal)])
      connection.abort(error as Error)
      await sent
    }
  }

  /** Connects a stream to the API. Returns false if its connection has not logged in. */
  maybeConnect(stream: Stream, connection: Connection): boolean {
    const session = this.#sessions.get(connection)
    if (session === undefined) return false
    const { clock, connect } = this.#components
    const caller = keyCaller(session.key)
    const { window } = session
    const remote = new DuplexStream(caller.user, stream, { clock, window, onBytes: () => {} })
    const [client, api] = [toDuplex(remote), connect(caller)]
    client.pipe(api).pipe(client)
    void remote.closed().then((error) => error && client.destroy())
    client.once('close', () => api.destroy())
    api.on('error', () => client.destroy())
    // A complete response is still delivered, even if the API did not read the whole request.
    api.once('close', () => (api.readableEnded ? client.resume() : client.destroy()))
    return true
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const reason = new SwarmError('SHUTTING_DOWN', 'its daemon is stopping')
    for (const { end } of this.#sessions.values()) end.abort(reason)
    this.#stopping.abort(reason)
    await this.#loop[Symbol.asyncDispose]()
  }

  /** Returns the client's key. */
  async #authenticate(exchange: JoinExchange, connection: Connection): Promise<DeployKey> {
    const { clock, member } = this.#components
    const { store } = member
    using timeout = deadline(clock, LOGIN_TIMEOUT_MS, 'login', this.#stopping.signal)
    const receive = async () => expectType(await exchange.receive(timeout.signal), 'inquiry').body
    const { hint } = parseBody(helloSchema, await receive(), 'the hello')
    const peerIds = { client: connection.remotePeer.toString(), node: member.mesh.self.peerId }
    const keys = () => store.list('deployKeys')
    const isKnown = keys().some(({ hash }) => isEqual(keyHint(hash, peerIds), hint))
    const proof = member.role === 'manager' ? member.proofs.ownProof() : undefined
    const managers = isKnown ? managerAddresses(store) : []
    await exchange.send({ type: 'finding', body: { roots: [], ...proof, managers } })
    if (proof === undefined) throw notManager()
    timeout.extend()
    const presented = sha256Hex(parseBody(loginSchema, await receive(), 'the login').secret)
    if (!(await this.#catchUp(this.#stopping.signal))) throw noLeader()
    const [key] = keys().filter(({ hash }) => isEqual(hash, presented))
    if (key !== undefined) return key
    throw new SwarmError('UNAUTHENTICATED', 'the key was removed, or this swarm did not issue it')
  }

  #admit(connection: Connection, key: DeployKey): Session {
    const { clock, log, member } = this.#components
    this.#stopping.signal.throwIfAborted()
    const revocation = this.#revocation(key)
    if (revocation !== undefined) throw revocation
    if (this.#sessions.has(connection)) throw preconditionError('it is already logged in')
    const own = [...this.#sessions.values()].filter((session) => session.key.id === key.id)
    if (own.length >= CONNECTIONS_PER_KEY_MAX || this.#sessions.size >= CONNECTIONS_MAX) {
      const limits = `${CONNECTIONS_PER_KEY_MAX} for each key, and ${CONNECTIONS_MAX} in total`
      throw new SwarmError('RESOURCE_EXHAUSTED', `it has too many connections (${limits})`)
    }
    const session = { key, window: new CongestionWindow(clock), end: new AbortController() }
    this.#sessions.set(connection, session)
    member.mesh.exemptFromLimits(connection)
    void this.#watch(connection, session)
    log.info({ key: key.spec.Name, source: sourceOf(connection) }, 'deploy key logged in')
    return session
  }

  /** Exchanges heartbeats. @throws the reason why the session has ended */
  async #keepAlive(exchange: JoinExchange, { end }: Session): Promise<never> {
    const { clock } = this.#components
    const { signal } = end
    let confirmedMs = clock.monotonicMs()
    try {
      for (;;) {
        using timeout = deadline(clock, SILENCE_MS, 'heartbeat', signal)
        await rejectOnAbort(timeout.signal, exchange.send({ type: 'finding', body: {} }))
        await exchange.receive(timeout.signal)
        await delay(clock, HEARTBEAT_MS, signal)
        if (await this.#catchUp(signal)) confirmedMs = clock.monotonicMs()
        else if (clock.monotonicMs() - confirmedMs > UNCONFIRMED_MS) throw noLeader()
      }
    } catch (error) {
      end.abort(error)
      throw signal.reason
    }
  }

  /** Ends a session once it is disconnected. libp2p does not limit streams without a protocol. */
  async #watch(connection: Connection, { end }: Session): Promise<void> {
    while (await pause(this.#components.clock, NON_MEMBER_CHECK_MS, end.signal)) {
      if (connection.streams.length > API_STREAMS_MAX + NON_MEMBER_STREAMS_MAX) {
        connection.abort(new SwarmError('RESOURCE_EXHAUSTED', 'deploy key: too many streams'))
      }
      if (connection.status !== 'open') end.abort(new SwarmError('ABORTED', 'it was disconnected'))
    }
  }

  /** Waits until the replica has every committed change. Returns false if there is no leader. */
  async #catchUp(signal: AbortSignal): Promise<boolean> {
    const { raft } = this.#components.member
    try {
      return await raft.read(() => true, { timeoutMs: LEADER_TIMEOUT_MS, signal })
    } catch (error) {
      signal.throwIfAborted()
      if (isSwarmError(error)) return false
      throw error
    }
  }

  #endRevoked(): void {
    for (const { key, end } of this.#sessions.values()) {
      const revocation = this.#revocation(key)
      if (revocation !== undefined) end.abort(revocation)
    }
  }

  #revocation({ id, spec }: DeployKey): SwarmError | undefined {
    const { member } = this.#components
    if (member.role !== 'manager') return notManager()
    if (member.store.get('deployKeys', id) !== undefined) return undefined
    return new SwarmError('UNAUTHENTICATED', `the key ${spec.Name} was removed`)
  }

  #logFailure(connection: Connection, reason: string): void {
    const { clock, log } = this.#components
    const { loggedMs, omitted } = this.#failures
    const nowMs = clock.monotonicMs()
    if (nowMs - loggedMs < FAILURE_LOG_MS) {
      this.#failures = { loggedMs, omitted: omitted + 1 }
      return
    }
    this.#failures = { loggedMs: nowMs, omitted: 0 }
    log.warn({ source: sourceOf(connection), reason, omitted }, 'deploy key login failed')
  }
}

function sourceOf({ remoteAddr }: Connection): string | undefined {
  return ipOf(remoteAddr.toString())
}

function isEqual(expected: string, actual: string): boolean {
  const [a, b] = [Buffer.from(expected), Buffer.from(actual)]
  return a.length === b.length && timingSafeEqual(a, b)
}

function notManager(): SwarmError {
  return new SwarmError('NOT_MANAGER', 'it is not a manager')
}

function noLeader(): SwarmError {
  return new SwarmError('NO_LEADER', 'it cannot reach a leader, so it cannot check the key')
}
