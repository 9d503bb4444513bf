/** One end of a simulated handshake: the three messages of Noise XX, with their CPU time. */
import { assert } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { Packet, Wire } from './wire.ts'

interface HandshakeComponents {
  readonly wire: Wire
  readonly process: SimulatedProcess
  /** Aborts the wire until the handshake is disposed. */
  readonly signal: AbortSignal
  /** Called once, when this end reaches the expensive part. */
  readonly onWork: () => void
}

export class Handshake implements Disposable {
  readonly #components: HandshakeComponents
  readonly #peerId: string
  /** Resolves with the reason if the wire closes. */
  readonly #closed = Promise.withResolvers<Error>()
  /** Resolves with the peer ID in the first message from the peer. */
  readonly #firstMessage = Promise.withResolvers<string>()
  #onMessage: (peerId: string) => void = this.#firstMessage.resolve
  #isOpen = true
  readonly #onAbort = (): void => {
    const { wire, signal } = this.#components
    wire.abort(signal.reason as Error)
  }

  constructor(components: HandshakeComponents, peerId: string) {
    this.#components = components
    this.#peerId = peerId
    components.wire.reader = {
      onPacket: (packet: Packet) => {
        assert(packet.type === 'handshake', 'received data before the handshake had finished')
        this.#onMessage(packet.peerId)
      },
      onClose: (error) => {
        this.#isOpen = false
        this.#closed.resolve(error)
      },
    }
    components.signal.addEventListener('abort', this.#onAbort)
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Waits for `step`, and rejects if the wire closes first. */
  waitFor<T>(step: Promise<T>): Promise<T> {
    const failure = this.#closed.promise.then((error) => Promise.reject(error))
    return Promise.race([failure, step])
  }

  /** Runs the dialler's side and returns the remote peer ID. */
  async initiate(expectedPeerId: string | undefined): Promise<string> {
    this.#send(1 / 4)
    const peerId = await this.waitFor(this.#firstMessage.promise)
    this.#components.onWork()
    if (expectedPeerId !== undefined && peerId !== expectedPeerId) {
      const error = new SwarmError('UNAUTHENTICATED', 'handshake: a different peer answered')
      this.#components.wire.abort(error)
      throw error
    }
    this.#send(3 / 4)
    return peerId
  }

  /**
   * Runs the listener's side. `onAuthenticated` is called synchronously, because a tunnel may
   * deliver the first data together with the last handshake message.
   */
  async respond(onAuthenticated: (peerId: string) => void): Promise<void> {
    await this.waitFor(this.#firstMessage.promise)
    const { wire, process, onWork } = this.#components
    const done = Promise.withResolvers<void>()
    this.#onMessage = (peerId) => {
      process.spend(process.costs.handshakeMs / 2)
      try {
        onAuthenticated(peerId)
        done.resolve()
      } catch (error) {
        wire.reader = undefined
        done.reject(error)
      }
    }
    onWork()
    this.#send(1 / 2)
    await this.waitFor(done.promise)
  }

  [Symbol.dispose](): void {
    this.#components.signal.removeEventListener('abort', this.#onAbort)
  }

  /** Sends the next message, after spending `share` of the handshake's CPU time. */
  #send(share: number): void {
    const { wire, process } = this.#components
    process.spend(share * process.costs.handshakeMs)
    wire.send({ type: 'handshake', peerId: this.#peerId })
  }
}
