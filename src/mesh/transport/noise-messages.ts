/**
 * Frames, encrypts and decrypts a connection's Noise messages once libp2p has finished the
 * handshake. Each send becomes one buffer and one write, and messages are decrypted in the buffer
 * in which they arrived.
 *
 * A message is a two-byte big-endian length, followed by the ciphertext and its tag. Source:
 * libp2p's Noise specification, "Wire format".
 */
import type { MessageStream } from '@libp2p/interface'
import { SwarmError } from '../../base/errors.ts'
import { joined, receiveDirectly, sendDirectly } from './direct-paths.ts'
import type { StreamBytes } from './muxed-stream.ts'
import { LENGTH_BYTES, TAG_BYTES, type TransportCiphers } from './transport-cipher.ts'

const PLAINTEXT_BYTES_MAX = 0xffff - TAG_BYTES

/** The private members of libp2p's `EncryptedMessageStream`. */
interface EncryptedStream extends MessageStream {
  decoder: { readonly buffer?: StreamBytes; decode(data: StreamBytes): Iterable<never> }
  encrypt(data: StreamBytes): Uint8Array
  onData(data: Uint8Array): void
}

/** The layers of one connection. */
export interface ConnectionLayers {
  /** The stream that the multiplexer writes to. */
  readonly secured: MessageStream
  /** The underlying transport: a socket or a tunnel through another member. */
  readonly wire: MessageStream
  readonly ciphers: TransportCiphers
}

/** Takes over the messages of a connection. `onSend` is called before anything is encrypted. */
export function takeOverMessages(layers: ConnectionLayers, onSend: () => void): void {
  const { wire, ciphers } = layers
  const secured = layers.secured as EncryptedStream
  secured.encrypt = (data) => {
    onSend()
    return encryptMessages(ciphers.sending, joined(data))
  }
  sendDirectly(secured, (bytes) => wire.send(secured.encrypt(bytes)))

  const reader = new MessageReader(ciphers.receiving)
  const receive = (bytes: Uint8Array): void => {
    try {
      for (const plaintext of reader.push(bytes)) secured.onData(plaintext)
    } catch (error) {
      secured.abort(error as Error)
    }
  }
  // The start of a message may have arrived together with the end of the handshake.
  const early = secured.decoder.buffer
  secured.decoder = {
    decode: (data) => {
      receive(joined(data))
      return []
    },
  }
  if (early !== undefined) receive(joined(early))
  receiveDirectly(wire, receive)
}

function encryptMessages(cipher: TransportCiphers['sending'], plaintext: Uint8Array): Uint8Array {
  const count = Math.ceil(plaintext.length / PLAINTEXT_BYTES_MAX)
  const output = Buffer.allocUnsafe(plaintext.length + count * (LENGTH_BYTES + TAG_BYTES))
  for (let index = 0, offset = 0; index < count; index += 1) {
    const start = index * PLAINTEXT_BYTES_MAX
    const part = count === 1 ? plaintext : plaintext.subarray(start, start + PLAINTEXT_BYTES_MAX)
    const length = part.length + TAG_BYTES
    offset = output.writeUInt16BE(length, offset)
    output.set(part, offset)
    cipher.encrypt(output.subarray(offset, offset + length))
    offset += length
  }
  return output
}

/** Splits a byte stream into messages. Buffers at most one incomplete message. */
class MessageReader {
  readonly #cipher: TransportCiphers['receiving']
  /** The chunks of the incomplete message. `#size` is the sum of their lengths. */
  #chunks: Uint8Array[] = []
  #size = 0
  /** The size at which the message, or at least its length, is complete. */
  #neededBytes = LENGTH_BYTES

  constructor(cipher: TransportCiphers['receiving']) {
    this.#cipher = cipher
  }

  /** Returns the plaintext of the messages that `chunk` completes. May overwrite `chunk`. */
  push(chunk: Uint8Array): Uint8Array[] {
    const plaintexts: Uint8Array[] = []
    let offset = 0
    while (offset < chunk.length) {
      const length = this.#size === 0 ? messageLength(chunk, offset) : undefined
      if (length !== undefined && offset + LENGTH_BYTES + length <= chunk.length) {
        offset += LENGTH_BYTES + length
        plaintexts.push(this.#decrypt(chunk.subarray(offset - length, offset)))
        continue
      }
      const part = chunk.subarray(offset, offset + this.#neededBytes - this.#size)
      offset += part.length
      const message = this.#collect(part)
      if (message !== undefined) plaintexts.push(this.#decrypt(message))
    }
    return plaintexts
  }

  /** Buffers part of a message that spans chunks, and returns the message once it is complete. */
  #collect(part: Uint8Array): Uint8Array | undefined {
    this.#chunks.push(part)
    this.#size += part.length
    if (this.#size < this.#neededBytes) return undefined
    const bytes = Buffer.concat(this.#chunks, this.#size)
    this.#neededBytes = LENGTH_BYTES + bytes.readUInt16BE(0)
    if (this.#size < this.#neededBytes) return undefined
    this.#chunks = []
    this.#size = 0
    this.#neededBytes = LENGTH_BYTES
    return bytes.subarray(LENGTH_BYTES)
  }

  #decrypt(message: Uint8Array): Uint8Array {
    if (message.length < TAG_BYTES) {
      throw new SwarmError('INVALID_ARGUMENT', 'connection: a message is shorter than its tag')
    }
    this.#cipher.decrypt(message)
    return message.subarray(0, message.length - TAG_BYTES)
  }
}

function messageLength(bytes: Uint8Array, offset: number): number | undefined {
  const [high, low] = [bytes[offset], bytes[offset + 1]]
  return high === undefined || low === undefined ? undefined : high * 0x100 + low
}
