/**
 * Searches all traffic on a network device in this process's namespace for given strings, as an
 * eavesdropper could. It uses a packet socket and requires root.
 */
import koffi from 'koffi'

const AF_PACKET = 17
const SOCK_RAW = 3
const ETH_P_ALL = 3
const MSG_DONTWAIT = 0x40
const SOL_SOCKET = 1
const SO_RCVBUFFORCE = 33
const SOL_PACKET = 263
const PACKET_STATISTICS = 6
/**
 * Size of the socket's receive buffer, which holds the traffic that arrives while this process is
 * busy.
 */
const BUFFER_BYTES = 256 * 1024 * 1024
const FRAME_BYTES_MAX = 70_000
const POLL_INTERVAL_MS = 5

type LibcFunction = (...values: readonly (number | string | Uint8Array)[]) => number

const library = koffi.load(null)
const makeSocket = library.func('int socket(int family, int type, int protocol)') as LibcFunction
const bind = library.func('int bind(int fd, const uint8_t *address, uint32_t size)') as LibcFunction
const close = library.func('int close(int fd)') as LibcFunction
const interfaceIndexOf = library.func(
  'unsigned int if_nametoindex(const char *name)',
) as LibcFunction
const receive = library.func(
  'long recv(int fd, _Out_ uint8_t *bytes, size_t count, int flags)',
) as LibcFunction
const setOption = library.func(
  'int setsockopt(int fd, int level, int name, const uint8_t *value, uint32_t size)',
) as LibcFunction
const getOption = library.func(
  'int getsockopt(int fd, int level, int name, _Out_ uint8_t *value, _Inout_ uint8_t *size)',
) as LibcFunction

/** Captures traffic until it is disposed of. */
export class WireSearch implements Disposable {
  readonly #fd: number
  readonly #matchCounts: Map<string, number>
  readonly #frame = Buffer.alloc(FRAME_BYTES_MAX)
  readonly #timer: NodeJS.Timeout

  /** @throws if the device does not exist or this process is not root */
  constructor(device: string, needles: readonly string[]) {
    this.#matchCounts = new Map(needles.map((text) => [text, 0]))
    const protocol = ETH_P_ALL << 8
    this.#fd = checked('socket', makeSocket(AF_PACKET, SOCK_RAW, protocol))
    const size = Buffer.alloc(4)
    size.writeInt32LE(BUFFER_BYTES)
    checked('setsockopt', setOption(this.#fd, SOL_SOCKET, SO_RCVBUFFORCE, size, size.length))
    const address = Buffer.alloc(20)
    address.writeUInt16LE(AF_PACKET, 0)
    address.writeUInt16LE(protocol, 2)
    address.writeInt32LE(checked('if_nametoindex', interfaceIndexOf(device) || -1), 4)
    checked('bind', bind(this.#fd, address, address.length))
    this.#timer = setInterval(() => this.#poll(), POLL_INTERVAL_MS)
  }

  /**
   * Returns the number of frames that contained the text.
   * @throws if frames were dropped, since the count would be unreliable
   */
  count(text: string): number {
    this.#poll()
    const statistics = Buffer.alloc(8)
    const size = Buffer.from([8, 0, 0, 0])
    checked('getsockopt', getOption(this.#fd, SOL_PACKET, PACKET_STATISTICS, statistics, size))
    const missed = statistics.readUInt32LE(4)
    if (missed > 0) throw new Error(`${missed} frames were missed`)
    return this.#matchCounts.get(text) ?? 0
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
    close(this.#fd)
  }

  #poll(): void {
    for (;;) {
      const bytes = receive(this.#fd, this.#frame, this.#frame.length, MSG_DONTWAIT)
      if (bytes <= 0) return
      const frame = this.#frame.subarray(0, bytes)
      for (const [text, count] of this.#matchCounts) {
        if (frame.includes(text)) this.#matchCounts.set(text, count + 1)
      }
    }
  }
}

function checked(call: string, result: number): number {
  if (result < 0) throw new Error(`${call}: errno ${koffi.errno()}`)
  return result
}
