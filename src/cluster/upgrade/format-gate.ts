/**
 * Ensures that a member is never sent anything that it cannot read. Release 0.1.0 skips log entries
 * in unknown formats, so its replica would diverge silently. Such entries are therefore withheld.
 * Once a member cannot read the swarm's format, it gets no Raft messages at all, as if it were
 * disconnected. Its tasks keep running, and it catches up when it returns with a newer release.
 */
import { preconditionError, SwarmError } from '../../base/errors.ts'
import type { Line, Message, SnapshotTransfer, Transport } from '../../raft/index.ts'
import type { TransportHandler } from '../../raft/index.ts'
import { readFormatByte } from '../../store/codec.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import type { FormatLimit } from './format-limit.ts'
import type { MemberFormats } from './member-formats.ts'

/** Wraps a transport and filters the messages for each member. */
export class FormatGate implements Transport {
  readonly #transport: Transport
  readonly #formats: Pick<MemberFormats, 'linked' | 'isBehind'>
  readonly #limit: FormatLimit | undefined

  constructor(
    transport: Transport,
    formats: Pick<MemberFormats, 'linked' | 'isBehind'>,
    limit?: FormatLimit,
  ) {
    this.#limit = limit
    this.#transport = transport
    this.#formats = formats
  }

  start(handler: TransportHandler): void {
    this.#transport.start({
      onMessage: (from, message) => {
        if (this.#formats.isBehind(from)) return
        if (this.#limit?.withholds((format) => isReadable(message, format)) === true) return
        handler.onMessage(from, message)
      },
      onSnapshot: async (from, transfer) => {
        if (this.#limit?.withholds((format) => format >= LATEST_FORMAT) === true) {
          throw new SwarmError('UNAVAILABLE', 'snapshot: the release of this node is on trial')
        }
        await handler.onSnapshot(from, transfer)
      },
      onUnreachable: (peer, reason) => handler.onUnreachable(peer, reason),
    })
  }

  send(to: string, messages: readonly Message[]): void {
    if (this.#formats.isBehind(to)) return
    const format = this.#formats.linked(to) ?? LATEST_FORMAT
    const readable =
      format >= LATEST_FORMAT ? messages : messages.filter((message) => isReadable(message, format))
    if (readable.length > 0) this.#transport.send(to, readable)
  }

  async sendSnapshot(
    to: string,
    transfer: SnapshotTransfer,
    options: { readonly signal: AbortSignal },
  ): Promise<void> {
    if (this.#formats.isBehind(to)) {
      throw preconditionError(`snapshot to node ${to}: it runs an older release`)
    }
    await this.#transport.sendSnapshot(to, transfer, options)
  }

  line(peer: string): Line | undefined {
    return this.#transport.line?.(peer)
  }

  close(): Promise<void> {
    return this.#transport.close()
  }
}

/**
 * Whether a member that reads `format` can read every entry in the message. Configuration changes
 * are encoded by Raft and are the same in all formats.
 */
function isReadable(message: Message, format: number): boolean {
  if (message.type !== 'app') return true
  return message.entries.every(
    ({ type, data }) => type !== 'normal' || readFormatByte(data) <= format,
  )
}
