/**
 * One direction of a Noise connection after its handshake. It behaves like libp2p's Noise, but its
 * counter can be read and advanced, so that keepalives can be encrypted in advance and the unused
 * ones discarded (`idle-keepalive.ts`).
 *
 * Invariant: at most one message encrypted with any given counter value leaves this process.
 * Source: Noise Protocol Framework §5.1, §12.3.
 */
import type { MessageStream } from '@libp2p/interface'
import { defaultCrypto } from '@libp2p/noise/crypto'
import { SwarmError } from '../../base/errors.ts'

/** Size of an empty message: a two-byte length and the authentication tag. */
const EMPTY_MESSAGE_BYTES = 18
const TAG_BYTES = 16
const NONCE_BYTES = 12
const COUNTER_OFFSET = 4
/** libp2p's counter has 32 bits. Links reconnect long before it runs out (`link.ts`). */
const COUNTER_MAX = 0xffff_ffff
const EMPTY = new Uint8Array()

/** The crypto provider of libp2p's Noise. */
type Crypto = typeof defaultCrypto
type Bytes = Parameters<Crypto['chaCha20Poly1305Encrypt']>[0]

/** Encrypts or decrypts one direction of a connection. */
class TransportCipher {
  readonly #key: Uint8Array
  readonly #nonce = new Uint8Array(NONCE_BYTES)
  readonly #view = new DataView(this.#nonce.buffer)
  #counter: number
  /** The last result of `emptyMessages`, and the counter of its first message. */
  #prepared = { counter: 0, bytes: EMPTY }

  constructor(key: Uint8Array, counter: number) {
    this.#key = key
    this.#counter = counter
  }

  /** Number of messages so far. */
  get count(): number {
    return this.#counter
  }

  encrypt(plaintext: Bytes): Bytes {
    const ciphertext = defaultCrypto.chaCha20Poly1305Encrypt(
      plaintext,
      this.#nonceAt(0),
      EMPTY,
      this.#key,
    )
    this.#counter += 1
    return ciphertext
  }

  decrypt(ciphertext: Bytes, output?: Uint8Array): Bytes {
    const nonce = this.#nonceAt(0)
    const plaintext = defaultCrypto.chaCha20Poly1305Decrypt(
      ciphertext,
      nonce,
      EMPTY,
      this.#key,
      output,
    )
    this.#counter += 1
    return plaintext
  }

  /**
   * Encrypts the next `count` messages as empty ones, without advancing the counter. Those that
   * were prepared before and are still ahead are reused, because most interruptions are brief.
   */
  emptyMessages(count: number): Uint8Array {
    const bytes = new Uint8Array(count * EMPTY_MESSAGE_BYTES)
    const offset = (this.#counter - this.#prepared.counter) * EMPTY_MESSAGE_BYTES
    const reused = this.#prepared.bytes.subarray(offset, offset + bytes.length)
    bytes.set(reused)
    for (let index = reused.length / EMPTY_MESSAGE_BYTES; index < count; index += 1) {
      const tag = defaultCrypto.chaCha20Poly1305Encrypt(
        EMPTY,
        this.#nonceAt(index),
        EMPTY,
        this.#key,
      )
      bytes[index * EMPTY_MESSAGE_BYTES + 1] = TAG_BYTES
      bytes.set(tag.subarray(), index * EMPTY_MESSAGE_BYTES + 2)
    }
    if (reused.length < bytes.length) this.#prepared = { counter: this.#counter, bytes }
    return bytes
  }

  /** Advances the counter after `count` messages from `emptyMessages` were sent or received. */
  skip(count: number): void {
    this.#counter += count
  }

  #nonceAt(offset: number): Uint8Array {
    const counter = this.#counter + offset
    if (counter > COUNTER_MAX) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'connection: message limit reached')
    }
    this.#view.setUint32(COUNTER_OFFSET, counter, true)
    return this.#nonce
  }
}

/** Both directions of a connection. */
export interface TransportCiphers {
  readonly sending: TransportCipher
  readonly receiving: TransportCipher
}

/**
 * A crypto provider for libp2p's Noise that can capture a connection's keys and counters after the
 * handshake.
 */
export class CapturingCrypto {
  #captured: TransportCipher | undefined
  #isCapturing = false

  /** Pass this to Noise. */
  readonly crypto: Crypto = {
    ...defaultCrypto,
    chaCha20Poly1305Encrypt: (...parameters) =>
      this.#capture(parameters) ?? defaultCrypto.chaCha20Poly1305Encrypt(...parameters),
    chaCha20Poly1305Decrypt: (...parameters) =>
      this.#capture(parameters) ?? defaultCrypto.chaCha20Poly1305Decrypt(...parameters),
  }

  /**
   * Takes over the ciphers of a connection that has just been secured. `onSend` is called before
   * anything is encrypted. Returns undefined if Noise's internals differ from those expected.
   */
  takeOver(connection: MessageStream, onSend: () => void): TransportCiphers | undefined {
    if (!('handshake' in connection) || !isHandshake(connection.handshake)) return undefined
    const { handshake } = connection
    const sending = this.#captureFrom(() => handshake.encrypt(EMPTY))
    const receiving = this.#captureFrom(() => handshake.decrypt(new Uint8Array(TAG_BYTES)))
    if (sending === undefined || receiving === undefined) return undefined
    connection.handshake = {
      ...handshake,
      encrypt: (plaintext: Bytes): Bytes => {
        onSend()
        return sending.encrypt(plaintext)
      },
      decrypt: (ciphertext: Bytes, output?: Uint8Array): Bytes =>
        receiving.decrypt(ciphertext, output),
    }
    return { sending, receiving }
  }

  #captureFrom(use: () => unknown): TransportCipher | undefined {
    this.#captured = undefined
    this.#isCapturing = true
    try {
      use()
    } finally {
      this.#isCapturing = false
    }
    return this.#captured
  }

  /**
   * Captures the key and counter during a call made by `#captureFrom`. Returns undefined for a
   * normal call.
   */
  #capture([, nonce, , key]: readonly [Bytes, Uint8Array, Uint8Array, Uint8Array, ...unknown[]]):
    | Uint8Array
    | undefined {
    if (!this.#isCapturing) return undefined
    const view = new DataView(nonce.buffer, nonce.byteOffset)
    this.#captured = new TransportCipher(key, view.getUint32(COUNTER_OFFSET, true))
    return EMPTY
  }
}

interface Handshake {
  encrypt(plaintext: Uint8Array): unknown
  decrypt(ciphertext: Uint8Array): unknown
}

function isHandshake(value: unknown): value is Handshake {
  if (typeof value !== 'object' || value === null) return false
  return 'encrypt' in value && 'decrypt' in value
}
