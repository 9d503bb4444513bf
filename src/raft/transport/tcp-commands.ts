/**
 * Forwards commands to the leader over a dedicated connection. Requests are numbered and may be
 * answered in any order. The leader first confirms that it accepts commands. A member running
 * release 0.1.0 closes the connection instead, before any command has been sent.
 */
import { Packr } from 'msgpackr'
import { RAFT_ERROR_CODES, RaftError, errorText, isRaftError } from '../base/errors.ts'
import type { RaftErrorCode } from '../base/errors.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Connection, ConnectionEvents } from './tcp-connection.ts'
import { FRAME, type FrameKind } from './tcp-frames.ts'

const packr = new Packr({ useRecords: false })

type CommandRow = readonly [number: number, command: Uint8Array]
type ResponseRow =
  | readonly [number: number, index: number, term: number]
  | readonly [number: number, code: string, message: string]

type Opener = (events: ConnectionEvents, signal: AbortSignal) => Promise<Connection>

/** The client side. Opens its one connection on first use. */
export class OutgoingCommands {
  readonly #open: Opener
  readonly #closing = new AbortController()
  readonly #pending = new Map<number, PromiseWithResolvers<EntryId>>()
  #lastRequestId = 0
  #connection: Connection | undefined
  #ready: Promise<Connection> | undefined

  constructor(open: Opener) {
    this.#open = open
  }

  /** @throws the same errors as `Transport.forward` */
  async forward(command: Uint8Array, signal: AbortSignal): Promise<EntryId> {
    const aborted = Promise.withResolvers<never>()
    aborted.promise.catch(() => {}) // Nothing may be awaiting it when it rejects.
    const onAbort = (): void => aborted.reject(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    this.#lastRequestId += 1
    const number = this.#lastRequestId
    try {
      const connection = await this.#awaitConnection(aborted.promise)
      const response = Promise.withResolvers<EntryId>()
      const row: CommandRow = [number, command]
      if (!connection.send(FRAME.command, packr.pack(row))) {
        throw new RaftError('UNAVAILABLE', 'raft: too many commands are queued for the leader')
      }
      this.#pending.set(number, response)
      return await Promise.race([response.promise, aborted.promise])
    } finally {
      this.#pending.delete(number)
      signal.removeEventListener('abort', onAbort)
    }
  }

  tick(): void {
    this.#connection?.tick()
  }

  close(): void {
    this.#closing.abort(new RaftError('UNAVAILABLE', 'raft: the connection to the leader closed'))
    this.#connection?.close('closed', 'no longer needed')
  }

  /**
   * Waits for the connection. The command has not been sent yet, so after a failure here it is
   * known not to have taken effect.
   */
  async #awaitConnection(aborted: Promise<never>): Promise<Connection> {
    try {
      this.#ready ??= this.#connect()
      return await Promise.race([this.#ready, aborted])
    } catch (error) {
      if (!isRaftError(error, 'TIMED_OUT')) throw error
      const message = 'raft: timed out connecting to the leader; the command was not sent'
      throw new RaftError('UNAVAILABLE', message, { cause: error })
    }
  }

  async #connect(): Promise<Connection> {
    const accepted = Promise.withResolvers<void>()
    accepted.promise.catch(() => {}) // It may fail before it is awaited.
    try {
      const events: ConnectionEvents = {
        onFrame: (kind, body) => {
          if (kind === FRAME.ready) accepted.resolve()
          else this.#onResponse(kind, body)
        },
        onClose: () => {
          accepted.reject(new RaftError('UNAVAILABLE', 'raft: the leader does not accept commands'))
          this.#onClose()
        },
      }
      const { signal } = this.#closing
      const connection = await this.#open(events, signal)
      this.#connection = connection
      if (signal.aborted) this.close()
      await accepted.promise
      return connection
    } catch (error) {
      this.#ready = undefined
      throw error
    }
  }

  #onResponse(kind: FrameKind, body: Uint8Array): void {
    if (kind !== FRAME.response) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected response')
    }
    const [number, first, second] = packr.unpack(new Uint8Array(body)) as ResponseRow
    const call = this.#pending.get(number)
    if (typeof first === 'number') call?.resolve({ index: first, term: Number(second) })
    else call?.reject(new RaftError(isRaftErrorCode(first) ? first : 'INTERNAL', String(second)))
  }

  #onClose(): void {
    this.#connection = undefined
    this.#ready = undefined
    const message = 'raft: lost the connection to the leader; the command may still take effect'
    for (const call of this.#pending.values()) call.reject(new RaftError('TIMED_OUT', message))
  }
}

/** The leader side. Confirms that it accepts commands, then responds to each one. */
export function serveCommands(
  connection: Connection,
  run: (command: Uint8Array) => Promise<EntryId>,
): (kind: FrameKind, body: Uint8Array) => void {
  const respond = async (number: number, command: Uint8Array): Promise<void> => {
    const row = await run(command).then(
      ({ index, term }): ResponseRow => [number, index, term],
      (error: unknown): ResponseRow => [
        number,
        isRaftError(error) ? error.code : 'INTERNAL',
        errorText(error),
      ],
    )
    connection.send(FRAME.response, packr.pack(row))
  }
  connection.send(FRAME.ready, new Uint8Array())
  return (kind, body) => {
    if (kind !== FRAME.command) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected frame')
    }
    // The log retains the command, so copy it to avoid retaining the socket's buffers too.
    const [number, command] = packr.unpack(new Uint8Array(body)) as CommandRow
    void respond(number, command)
  }
}

function isRaftErrorCode(code: string): code is RaftErrorCode {
  return Object.hasOwn(RAFT_ERROR_CODES, code)
}
