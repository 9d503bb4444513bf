/** The API client of a command that runs with `SKEIN_KEY`. It uses any available manager. */
import { AssertionError } from '../../../base/assert.ts'
import { systemClock } from '../../../base/clock.ts'
import { rejectOnAbort } from '../../../base/deadline.ts'
import { errorText, isSwarmError, SwarmError } from '../../../base/errors.ts'
import { Lazy } from '../../../base/lazy.ts'
import { printableLine } from '../../../base/printable.ts'
import { systemRandom } from '../../../base/random.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'
import { unknownOutcome, type RequestLine } from '../../../client/connection-errors.ts'
import { ApiClient, ConnectionError } from '../../../client/connection.ts'
import type { Failover, Socket } from '../../../client/connection.ts'
import { ED25519_KEY_BYTES } from '../../../identity/ed25519.ts'
import { nodeKey } from '../../../identity/node-key.ts'
import { formatHostPort, parseHostPort } from '../../../mesh/addresses.ts'
import { startHost } from '../../../mesh/transport/host.ts'
import { parseKey, type KeyString } from '../connection/key-string.ts'
import { ADDRESSES_MAX } from '../connection/protocol.ts'
import { KeySession } from '../connection/session.ts'

const SCHEME = 'skein://'

type Context = Omit<CommandContext, 'client'>

export class KeyClient extends ApiClient implements AsyncDisposable {
  readonly #managers: KeyFailover

  /** @throws CommandError if the key is malformed, or another daemon is selected too */
  constructor(context: Context, options: { readonly key: string; readonly command: string }) {
    const managers = new KeyFailover(context, parseKey(options.key), chosenAddresses(context))
    super(managers.host, options.command, managers)
    this.#managers = managers
  }

  override toConnectionError(
    error: Error,
    request?: RequestLine,
    host = this.host,
  ): ConnectionError {
    const reason = reasonOf(this.#managers.session?.endReason ?? error)
    const outcome = unknownOutcome('The', request)
    const message = `lost the connection to ${host} before the command finished: ${reason}`
    return new ConnectionError(message + outcome, { cause: error })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#managers.close()
  }
}

/**
 * Returns the addresses that replace those in the key, if any were given. The current context and
 * `DOCKER_HOST` are only defaults, which the key overrides.
 * @throws CommandError
 */
function chosenAddresses({ hostChoice = {}, environment }: Context): string[] | undefined {
  const choices = [
    ['--context', hostChoice.context],
    ['--host', hostChoice.host],
    ['SKEIN_HOST', environment['SKEIN_HOST'] || undefined],
    ['SKEIN_CONTEXT', environment['SKEIN_CONTEXT'] || undefined],
  ] as const
  const [name, value] = choices.find((choice) => choice[1] !== undefined) ?? []
  if (value === undefined) return undefined
  if (!value.trim().startsWith(SCHEME)) {
    throw new CommandError(
      `SKEIN_KEY is set, but ${name} selects a connection that would not use the key. ` +
        `Remove one of them, or give the address of a manager as ${SCHEME}HOST[:PORT].`,
    )
  }
  const addresses = value.split(',').map((text) => text.trim().replaceAll(/^skein:\/\/|\/$/g, ''))
  return addresses.map((address) => formatHostPort(parseHostPort(address)))
}

class KeyFailover implements Failover {
  host: string
  /** The latest session, which may have ended. */
  session: KeySession | undefined
  readonly #console: Context['console']
  readonly #key: KeyString
  /** In the order in which they are tried. */
  readonly #addresses: Set<string>
  /** Addresses that the user chose are the only ones to be dialled. */
  readonly #followsHints: boolean
  readonly #closing = new AbortController()
  /** The client has a new identity for each command, and does not listen. */
  readonly #seed = systemRandom.bytes(ED25519_KEY_BYTES)
  readonly #transport = new Lazy(() =>
    startHost(
      { clock: systemClock },
      { privateKeySeed: this.#seed, listenAddresses: [] },
      { isMember: () => false, admitsNonMembers: () => false },
    ),
  )
  #choice: Promise<KeySession> | undefined
  #hasFailed = false

  constructor({ console }: Context, key: KeyString, chosen: readonly string[] | undefined) {
    const addresses = chosen ?? key.addresses
    this.host = `${SCHEME}${addresses[0]}`
    this.#console = console
    this.#key = key
    this.#addresses = new Set(addresses)
    this.#followsHints = chosen === undefined
  }

  async socketPath(signal?: AbortSignal): Promise<Socket> {
    signal?.throwIfAborted()
    const { session } = this
    if (session !== undefined && session.endReason === undefined && !this.#hasFailed)
      return session.connect
    this.#choice ??= this.#choose().finally(() => (this.#choice = undefined))
    return (await (signal ? rejectOnAbort(signal, this.#choice) : this.#choice)).connect
  }

  reportFailure(socket: Socket): void {
    if (socket === this.session?.connect) this.#hasFailed = true
  }

  async close(): Promise<void> {
    this.#closing.abort()
    this.session?.close(new SwarmError('ABORTED', 'the command has ended'))
    await (await this.#transport.peek())?.stop()
  }

  /** @throws ConnectionError */
  async #choose(): Promise<KeySession> {
    const reasons = new Map<string, string>()
    for (const address of this.#addresses) {
      try {
        return this.#adopt(await this.#logIn(address), reasons)
      } catch (error) {
        if (error instanceof AssertionError) throw error
        if (isSwarmError(error, 'UNAUTHENTICATED')) throw refusedError(address, error)
        reasons.set(address, reasonOf(error))
      }
    }
    const lines = [...reasons].map(([address, reason]) => `  ${address}: ${reason}\n`)
    throw new ConnectionError(
      `Cannot connect to any manager with the key in SKEIN_KEY:\n${lines.join('')}` +
        `If the managers have other addresses from here, set SKEIN_HOST=${SCHEME}HOST[:PORT]`,
    )
  }

  /** Keeps the current session if its manager turned out to be fine, as it may carry requests. */
  #adopt(found: KeySession, skipped: ReadonlyMap<string, string>): KeySession {
    for (const [address, reason] of skipped) {
      this.#console.writeError(`Skipped the manager at ${address}: ${reason}\n`)
      this.#addresses.delete(address)
      this.#addresses.add(address)
    }
    const { session } = this
    const isFine = session?.address === found.address && session.endReason === undefined
    const [kept, spare] = isFine ? [session, found] : [found, session]
    spare?.close(new SwarmError('ABORTED', 'another manager has taken over'))
    this.session = kept
    this.host = SCHEME + kept.address
    this.#hasFailed = false
    return kept
  }

  async #logIn(address: string): Promise<KeySession> {
    const { signal } = this.#closing
    signal.throwIfAborted()
    const onManagers = (named: readonly string[]): void => {
      if (!this.#followsHints || this.#addresses.size > 2 * ADDRESSES_MAX) return
      for (const other of named) this.#addresses.add(other)
    }
    const host = await this.#transport.get()
    const identity = { key: this.#key, peerId: nodeKey(this.#seed).peerId }
    return KeySession.open({ ...identity, clock: systemClock, host, signal, onManagers }, address)
  }
}

function refusedError(address: string, error: SwarmError): ConnectionError {
  return new ConnectionError(
    `The manager at ${address} refused the key in SKEIN_KEY: ${reasonOf(error)}.\n` +
      'An administrator can create a new one with: skein key create NAME --stack STACK',
  )
}

/** Words an error for a line that starts with a manager's address. */
function reasonOf(error: unknown): string {
  const text = errorText(error)
  if (text.includes('ECONNREFUSED')) {
    return 'connection refused; its daemon is stopped or locked, or uses another port'
  }
  if (error instanceof Error && error.name === 'UnsupportedProtocolError') {
    return 'its release of Skein is too old for deploy keys; upgrade it'
  }
  if (error instanceof Error && error.name === 'EncryptionFailedError') {
    return 'it did not answer like the mesh port of a Skein node'
  }
  return isSwarmError(error, 'UNAVAILABLE') ? 'the connection was closed' : printableLine(text)
}
