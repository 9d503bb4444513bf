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
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { optionalAddon } from '../../host/addon.ts'

/** A message has its length before the ciphertext, and its authentication tag after it. */
export const LENGTH_BYTES = 2
export const TAG_BYTES = 16
const EMPTY_MESSAGE_BYTES = LENGTH_BYTES + TAG_BYTES
const NONCE_BYTES = 12
const COUNTER_OFFSET = 4
/** libp2p's counter has 32 bits. Links reconnect long before it runs out (`link.ts`). */
const COUNTER_MAX = 0xffff_ffff
const EMPTY = new Uint8Array()

/** The crypto provider of libp2p's Noise. */
type Crypto = typeof defaultCrypto
type Bytes = Parameters<Crypto['chaCha20Poly1305Encrypt']>[0]

/** ChaCha20-Poly1305 with one key, in place. The last `TAG_BYTES` of a message are for the tag. */
interface Aead {
  encrypt(counter: number, message: Uint8Array): void
  /** Throws if the tag does not match. */
  decrypt(counter: number, message: Uint8Array): void
}

/** See `native/cipher.c`. */
interface CipherAddon {
  createCipher(key: Uint8Array): object | undefined
  encrypt(handle: object, counter: number, message: Uint8Array): void
  decrypt(handle: object, counter: number, message: Uint8Array): void
}

/** Returns undefined without the addon, or if Node does not export its OpenSSL. */
export function nativeAead(key: Uint8Array): Aead | undefined {
  const addon = optionalAddon<CipherAddon>()
  const handle = addon?.createCipher(key)
  if (addon === undefined || handle === undefined) return undefined
  return {
    encrypt: (counter, message) => addon.encrypt(handle, counter, message),
    decrypt: (counter, message) => addon.decrypt(handle, counter, message),
  }
}

/** Uses libp2p's implementation, which is several times slower for small messages. */
export function portableAead(key: Uint8Array): Aead {
  const nonce = Buffer.alloc(NONCE_BYTES)
  return {
    encrypt: (counter, message) => {
      nonce.writeUInt32LE(counter, COUNTER_OFFSET)
      const plaintext = message.subarray(0, message.length - TAG_BYTES)
      message.set(defaultCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, EMPTY, key).subarray())
    },
    decrypt: (counter, message) => {
      nonce.writeUInt32LE(counter, COUNTER_OFFSET)
      message.set(defaultCrypto.chaCha20Poly1305Decrypt(message, nonce, EMPTY, key).subarray())
    },
  }
}

/** Encrypts or decrypts one direction of a connection. */
class TransportCipher {
  readonly #aead: Aead
  #counter: number
  /** The last result of `emptyMessages`, and the counter of its first message. */
  #prepared = { counter: 0, bytes: EMPTY }

  constructor(key: Uint8Array, counter: number) {
    this.#aead = nativeAead(key) ?? portableAead(key)
    this.#counter = counter
  }

  /** Number of messages so far. */
  get count(): number {
    return this.#counter
  }

  /** Encrypts the next message in place, and writes the tag into its last `TAG_BYTES`. */
  encrypt(message: Uint8Array): void {
    this.#aead.encrypt(this.#counterAt(0), message)
    this.#counter += 1
  }

  /** Decrypts the next message in place. Throws if it is not authentic. */
  decrypt(message: Uint8Array): void {
    this.#aead.decrypt(this.#counterAt(0), message)
    this.#counter += 1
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
      const end = (index + 1) * EMPTY_MESSAGE_BYTES
      bytes[end - TAG_BYTES - 1] = TAG_BYTES
      this.#aead.encrypt(this.#counterAt(index), bytes.subarray(end - TAG_BYTES, end))
    }
    if (reused.length < bytes.length) this.#prepared = { counter: this.#counter, bytes }
    return bytes
  }

  /** Advances the counter after `count` messages from `emptyMessages` were sent or received. */
  skip(count: number): void {
    this.#counter += count
  }

  #counterAt(offset: number): number {
    const counter = this.#counter + offset
    if (counter > COUNTER_MAX) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'connection: message limit reached')
    }
    return counter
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

  /** Takes the ciphers away from a connection that has just been secured. */
  takeOver(connection: MessageStream): TransportCiphers {
    const secured = connection as MessageStream & { handshake: Handshake | undefined }
    const handshake = defined(secured.handshake, 'the ciphers of a secured connection')
    // libp2p must not encrypt anything more, because it would reuse counter values.
    secured.handshake = undefined
    const sending = this.#captureFrom(() => handshake.encrypt(EMPTY))
    const receiving = this.#captureFrom(() => handshake.decrypt(new Uint8Array(TAG_BYTES)))
    return { sending, receiving }
  }

  #captureFrom(use: () => unknown): TransportCipher {
    this.#isCapturing = true
    try {
      use()
    } finally {
      this.#isCapturing = false
    }
    const captured = defined(this.#captured, 'a captured cipher')
    this.#captured = undefined
    return captured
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
