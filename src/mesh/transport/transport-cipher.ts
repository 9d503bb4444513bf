/**
 * One direction of a Noise connection after its handshake, as libp2p's Noise does it, but with a
 * counter that can be read and moved: so messages that say nothing can be made before they are due,
 * and those that were not needed are forgotten (`idle-keepalive.ts`).
 *
 * Invariant: of all messages made with one value of the counter at most one leaves this process.
 * Source: Noise Protocol Framework §5.1, §12.3.
 */
import type { MessageStream } from '@libp2p/interface'
import { defaultCrypto } from '@libp2p/noise/crypto'
import { SwarmError } from '../../base/errors.ts'

/** Bytes of a message without content: its length in two bytes, and the proof of its sender. */
const BLANK_BYTES = 18
const TAG_BYTES = 16
const NONCE_BYTES = 12
const COUNTER_AT = 4
/** The counter has 32 bits in libp2p; links dial again long before it ends (`link.ts`). */
const COUNTER_MAX = 0xffff_ffff
const NOTHING = new Uint8Array()

/** What libp2p's Noise encrypts with. */
type Crypto = typeof defaultCrypto
type Bytes = Parameters<Crypto['chaCha20Poly1305Encrypt']>[0]

/** Encrypts or decrypts what goes one way. */
class TransportCipher {
  readonly #key: Uint8Array
  readonly #nonce = new Uint8Array(NONCE_BYTES)
  readonly #view = new DataView(this.#nonce.buffer)
  #counter: number

  constructor(key: Uint8Array, counter: number) {
    this.#key = key
    this.#counter = counter
  }

  /** How many messages have gone this way. */
  get count(): number {
    return this.#counter
  }

  encrypt(plain: Bytes): Bytes {
    const sealed = defaultCrypto.chaCha20Poly1305Encrypt(plain, this.#at(0), NOTHING, this.#key)
    this.#counter += 1
    return sealed
  }

  decrypt(sealed: Bytes, room?: Uint8Array): Bytes {
    const nonce = this.#at(0)
    const plain = defaultCrypto.chaCha20Poly1305Decrypt(sealed, nonce, NOTHING, this.#key, room)
    this.#counter += 1
    return plain
  }

  /** The next `count` messages, if none of them says anything. */
  blanks(count: number): Uint8Array {
    const bytes = new Uint8Array(count * BLANK_BYTES)
    for (let index = 0; index < count; index += 1) {
      const tag = defaultCrypto.chaCha20Poly1305Encrypt(
        NOTHING,
        this.#at(index),
        NOTHING,
        this.#key,
      )
      bytes[index * BLANK_BYTES + 1] = TAG_BYTES
      bytes.set(tag.subarray(), index * BLANK_BYTES + 2)
    }
    return bytes
  }

  /** So many of `blanks` have gone this way. */
  skip(count: number): void {
    this.#counter += count
  }

  #at(offset: number): Uint8Array {
    const counter = this.#counter + offset
    if (counter > COUNTER_MAX) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'connection: has carried all that it can')
    }
    this.#view.setUint32(COUNTER_AT, counter, true)
    return this.#nonce
  }
}

/** Both directions of a connection. */
export interface TransportCiphers {
  readonly sending: TransportCipher
  readonly receiving: TransportCipher
}

/** Crypto for libp2p's Noise that tells where its connections stand after the handshake. */
export class WatchedCrypto {
  #caught: TransportCipher | undefined
  #isCatching = false

  /** To be given to Noise. */
  readonly crypto: Crypto = {
    ...defaultCrypto,
    chaCha20Poly1305Encrypt: (...parameters) =>
      this.#catch(parameters) ?? defaultCrypto.chaCha20Poly1305Encrypt(...parameters),
    chaCha20Poly1305Decrypt: (...parameters) =>
      this.#catch(parameters) ?? defaultCrypto.chaCha20Poly1305Decrypt(...parameters),
  }

  /**
   * Takes over the ciphers of a connection that has just been secured; `onSend` is called before
   * anything is encrypted. Undefined for a Noise of another make than this one.
   */
  takeOver(connection: MessageStream, onSend: () => void): TransportCiphers | undefined {
    if (!('handshake' in connection) || !isHandshake(connection.handshake)) return undefined
    const { handshake } = connection
    const sending = this.#catchFrom(() => handshake.encrypt(NOTHING))
    const receiving = this.#catchFrom(() => handshake.decrypt(new Uint8Array(TAG_BYTES)))
    if (sending === undefined || receiving === undefined) return undefined
    connection.handshake = {
      ...handshake,
      encrypt: (plain: Bytes): Bytes => {
        onSend()
        return sending.encrypt(plain)
      },
      decrypt: (sealed: Bytes, room?: Uint8Array): Bytes => receiving.decrypt(sealed, room),
    }
    return { sending, receiving }
  }

  #catchFrom(use: () => unknown): TransportCipher | undefined {
    this.#caught = undefined
    this.#isCatching = true
    try {
      use()
    } finally {
      this.#isCatching = false
    }
    return this.#caught
  }

  /** Undefined when this is the use that it seems to be. */
  #catch([, nonce, , key]: readonly [Bytes, Uint8Array, Uint8Array, Uint8Array, ...unknown[]]):
    | Uint8Array
    | undefined {
    if (!this.#isCatching) return undefined
    const view = new DataView(nonce.buffer, nonce.byteOffset)
    this.#caught = new TransportCipher(key, view.getUint32(COUNTER_AT, true))
    return NOTHING
  }
}

interface Handshake {
  encrypt(plain: Uint8Array): unknown
  decrypt(sealed: Uint8Array): unknown
}

function isHandshake(value: unknown): value is Handshake {
  if (typeof value !== 'object' || value === null) return false
  return 'encrypt' in value && 'decrypt' in value
}
