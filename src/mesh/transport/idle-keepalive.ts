/**
 * A connection on which nobody has anything to say. Both ends then only show that they live, by
 * messages without content that are made beforehand, for each direction: the addon
 * (`native/quiet.c`) writes ours and compares what comes with the peer's, and JavaScript rests.
 * What else arrives stays in the socket until it is read as ever; what is to be sent ends the quiet
 * first. To libp2p these messages are ordinary ones, so either end may be quiet alone.
 */
import { Socket } from 'node:net'
import type { Connection, MessageStream } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import { descriptorOf, setReading } from '../../host/socket-descriptor.ts'
import { aroundSecuring } from './handshake-hooks.ts'
import { WatchedCrypto, type TransportCiphers } from './transport-cipher.ts'

/** Messages that are made at a time: half a minute on a fast line. */
const MESSAGES = 64
/** The same after a quiet that used up all of them: nothing may be said there for days. */
const MESSAGES_MAX = 512
/**
 * Where beats are rare since they cost something, the second end speaks a little later, so that its
 * message acknowledges the first one. Elsewhere all speak at once, and wake up once.
 */
const SECOND_AFTER_MS = 30
const RARE_BEAT_MS = 5_000

/** How a quiet line is kept, milliseconds. */
export interface QuietPace {
  /** Each end says something so often. */
  readonly beatMs: number
  /** After so long without a word from the peer the quiet ends. */
  readonly silentMs: number
}

interface QuietAddon {
  quietOpen(onEnd: (id: number) => void): object
  quietClose(handle: object): void
  quietBegin(
    handle: object,
    fd: number,
    messages: Uint8Array,
    beatMs: number,
    afterMs: number,
    silentMs: number,
  ): number
  quietEnd(handle: object, id: number): [sent: number, received: number, silentMs: number]
}

/** All quiet lines of a host. Without the addon there are none. */
export class QuietLines {
  readonly #addon: QuietAddon | undefined
  #handle: object | undefined
  readonly #lines = new Map<number, () => void>()

  constructor() {
    try {
      this.#addon = loadAddon(ADDON_PATH) as QuietAddon
      this.#handle = this.#addon.quietOpen((id) => this.#lines.get(id)?.())
    } catch {
      // Not built, or made for a Node without libuv: links stay as they are.
    }
  }

  /** Whether lines can be quiet here. */
  get isAble(): boolean {
    return this.#handle !== undefined
  }

  /** Undefined when the line cannot be quiet. `onEnd`: it must be ended now. */
  begin(
    fd: number,
    messages: Uint8Array,
    { beatMs, silentMs, afterMs }: QuietPace & { readonly afterMs: number },
    onEnd: () => void,
  ): number | undefined {
    if (this.#addon === undefined || this.#handle === undefined) return undefined
    const pace = [beatMs, afterMs, silentMs] as const
    try {
      const id = this.#addon.quietBegin(this.#handle, fd, messages, ...pace)
      this.#lines.set(id, onEnd)
      return id
    } catch {
      // No descriptor or memory left: this process goes on showing by itself that it lives.
      return undefined
    }
  }

  end(id: number): readonly [sent: number, received: number, silentMs: number] {
    this.#lines.delete(id)
    if (this.#addon === undefined || this.#handle === undefined) return [0, 0, 0]
    return this.#addon.quietEnd(this.#handle, id)
  }

  /** Ends what is quiet; nothing will be any more. */
  close(): void {
    for (const end of this.#lines.values()) end()
    const handle = this.#handle
    this.#handle = undefined
    if (handle !== undefined) this.#addon?.quietClose(handle)
  }
}

/** Noise, on whose connections lines can be quiet. */
export function quietNoise(lines: QuietLines): ReturnType<typeof noise> {
  const watched = new WatchedCrypto()
  return aroundSecuring(noise({ crypto: watched.crypto }), {
    after: (secured, wire) => {
      const ciphers = watched.takeOver(secured, () => quietLine?.end())
      const quietLine = ciphers && new QuietLine(lines, { secured, wire, ciphers })
      Object.assign(wire, { quietLine })
    },
  })
}

/** The line under a connection; undefined when it cannot be quiet. */
export function quietLineOf(connection: Connection): QuietLine | undefined {
  const wire = 'maConn' in connection ? connection.maConn : undefined
  const isKnown = typeof wire === 'object' && wire !== null && 'quietLine' in wire
  return isKnown && wire.quietLine instanceof QuietLine ? wire.quietLine : undefined
}

/** What a line consists of. */
interface LineParts {
  /** What the multiplexer writes to. */
  readonly secured: MessageStream
  /** What is below: a socket, or a way through another member. */
  readonly wire: MessageStream
  readonly ciphers: TransportCiphers
}

/** One connection that may be quiet. */
export class QuietLine {
  readonly #lines: QuietLines
  readonly #parts: LineParts
  readonly #socket: Socket | undefined
  #id: number | undefined
  /** Messages that are made for a quiet, each way. */
  #count = MESSAGES
  #onEnd: ((silentMs: number) => void) | undefined

  constructor(lines: QuietLines, parts: LineParts) {
    this.#lines = lines
    this.#parts = parts
    const socket = 'socket' in parts.wire ? parts.wire.socket : undefined
    this.#socket = socket instanceof Socket ? socket : undefined
    this.#socket?.once('close', () => this.end())
  }

  get isQuiet(): boolean {
    return this.#id !== undefined
  }

  /** Messages so far, in the direction that has had more. */
  get messageCount(): number {
    const { sending, receiving } = this.#parts.ciphers
    return Math.max(sending.count, receiving.count)
  }

  /** Whether it is quiet when there is nothing to say. */
  get mayBeQuiet(): boolean {
    return this.#socket !== undefined && this.#lines.isAble
  }

  /**
   * Lets the line be quiet, if nothing is under way on it. `isSecond`: the peer speaks first where
   * that matters. `onEnd` is told for how long the peer has been silent by then.
   */
  begin(pace: QuietPace, isSecond: boolean, onEnd: (silentMs: number) => void): boolean {
    const { secured, ciphers } = this.#parts
    const socket = this.#socket
    if (socket === undefined || this.isQuiet || !this.#lines.isAble) return false
    const fd = descriptorOf(socket)
    if (fd === undefined) return false
    if (socket.writableLength > 0 || secured.writableNeedsDrain) return false
    if (!setReading(socket, false)) return false
    const { sending, receiving } = ciphers
    const messages = Buffer.concat([sending.blanks(this.#count), receiving.blanks(this.#count)])
    const afterMs = isSecond && pace.beatMs >= RARE_BEAT_MS ? SECOND_AFTER_MS : 0
    const id = this.#lines.begin(fd, messages, { ...pace, afterMs }, () => this.end())
    if (id === undefined) return !setReading(socket, true)
    this.#id = id
    this.#onEnd = onEnd
    // libp2p would end a connection on which this process has said nothing for minutes.
    socket.setTimeout(0)
    return true
  }

  /** The line is as any other again. */
  end(): void {
    if (this.#id === undefined) return
    const [sent, received, silentMs] = this.#lines.end(this.#id)
    this.#id = undefined
    // Both ends count from about the same moment, so the peer's may be the first to run out.
    this.#count = sent >= MESSAGES - 4 ? MESSAGES_MAX : MESSAGES
    this.#parts.ciphers.sending.skip(sent)
    this.#parts.ciphers.receiving.skip(received)
    if (this.#socket !== undefined) setReading(this.#socket, true)
    this.#onEnd?.(silentMs)
  }

  /** Shows the peer once that this end lives: the cheapest message there is. */
  say(): void {
    const { wire, ciphers } = this.#parts
    if (this.isQuiet || wire.status !== 'open' || wire.writableNeedsDrain) return
    const message = ciphers.sending.blanks(1)
    ciphers.sending.skip(1)
    wire.send(message)
  }
}
