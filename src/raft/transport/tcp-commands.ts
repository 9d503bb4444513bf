/**
 * Commands that members forward to the leader, on connections of their own. Requests are numbered
 * and answered in any order. The side that is called says first that it takes commands: a member of
 * the first release hangs up instead, and then nothing was sent.
 */
import { Packr } from 'msgpackr'
import { RAFT_ERROR_CODES, RaftError, errorText, isRaftError } from '../base/errors.ts'
import type { RaftErrorCode } from '../base/errors.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Connection, ConnectionEvents } from './tcp-connection.ts'
import { FRAME, type FrameKind } from './tcp-frames.ts'

const packr = new Packr({ useRecords: false })

type CommandRow = readonly [number: number, command: Uint8Array]
type AnswerRow =
  | readonly [number: number, index: number, term: number]
  | readonly [number: number, code: string, message: string]

type Opener = (events: ConnectionEvents, signal: AbortSignal) => Promise<Connection>

/** The caller's side: one connection, made when it is needed. */
export class OutgoingCommands {
  readonly #open: Opener
  readonly #closing = new AbortController()
  readonly #waiting = new Map<number, PromiseWithResolvers<EntryId>>()
  #number = 0
  #connection: Connection | undefined
  #ready: Promise<Connection> | undefined

  constructor(open: Opener) {
    this.#open = open
  }

  /** @throws as `Transport.forward` */
  async forward(command: Uint8Array, signal: AbortSignal): Promise<EntryId> {
    const withdrawn = Promise.withResolvers<never>()
    withdrawn.promise.catch(() => {}) // Perhaps nobody waits any more.
    const onAbort = (): void => withdrawn.reject(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    this.#number += 1
    const number = this.#number
    try {
      const connection = await this.#reach(withdrawn.promise)
      const answer = Promise.withResolvers<EntryId>()
      const row: CommandRow = [number, command]
      if (!connection.send(FRAME.command, packr.pack(row))) {
        throw new RaftError('UNAVAILABLE', 'raft: too many commands are on their way to the leader')
      }
      this.#waiting.set(number, answer)
      return await Promise.race([answer.promise, withdrawn.promise])
    } finally {
      this.#waiting.delete(number)
      signal.removeEventListener('abort', onAbort)
    }
  }

  tick(): void {
    this.#connection?.tick()
  }

  close(): void {
    this.#closing.abort(new RaftError('UNAVAILABLE', 'raft: the leader is not called any more'))
    this.#connection?.close('closed', 'not called any more')
  }

  /** Until the connection stands, nothing has happened over there, whatever ends the wait. */
  async #reach(withdrawn: Promise<never>): Promise<Connection> {
    try {
      this.#ready ??= this.#connect()
      return await Promise.race([this.#ready, withdrawn])
    } catch (error) {
      if (!isRaftError(error, 'TIMED_OUT')) throw error
      const message = 'raft: the leader was not reached in time; nothing happened'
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
          else this.#onAnswer(kind, body)
        },
        onClose: () => {
          accepted.reject(new RaftError('UNAVAILABLE', 'raft: the leader takes no commands'))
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

  #onAnswer(kind: FrameKind, body: Uint8Array): void {
    if (kind !== FRAME.answer) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected answer')
    }
    const [number, first, second] = packr.unpack(new Uint8Array(body)) as AnswerRow
    const call = this.#waiting.get(number)
    if (typeof first === 'number') call?.resolve({ index: first, term: Number(second) })
    else call?.reject(new RaftError(isCode(first) ? first : 'INTERNAL', String(second)))
  }

  #onClose(): void {
    this.#connection = undefined
    this.#ready = undefined
    const message = 'raft: the way to the leader broke; the command may still take effect'
    for (const call of this.#waiting.values()) call.reject(new RaftError('TIMED_OUT', message))
  }
}

/** The leader's side: says that it takes commands, then answers each. */
export function takeCommands(
  connection: Connection,
  run: (command: Uint8Array) => Promise<EntryId>,
): (kind: FrameKind, body: Uint8Array) => void {
  const answer = async (number: number, command: Uint8Array): Promise<void> => {
    const row = await run(command).then(
      ({ index, term }): AnswerRow => [number, index, term],
      (error: unknown): AnswerRow => [
        number,
        isRaftError(error) ? error.code : 'INTERNAL',
        errorText(error),
      ],
    )
    connection.send(FRAME.answer, packr.pack(row))
  }
  connection.send(FRAME.ready, new Uint8Array())
  return (kind, body) => {
    if (kind !== FRAME.command) {
      throw new RaftError('INVALID_ARGUMENT', 'raft connection: unexpected frame')
    }
    // The command lives on in the log: a copy keeps the socket's buffers from living on with it.
    const [number, command] = packr.unpack(new Uint8Array(body)) as CommandRow
    void answer(number, command)
  }
}

function isCode(code: string): code is RaftErrorCode {
  return Object.hasOwn(RAFT_ERROR_CODES, code)
}
