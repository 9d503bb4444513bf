/**
 * Simulates a network partition during which the process stays alive and clients can still reach
 * it. This is the only fault that signals cannot produce. During the partition, all Raft messages
 * in both directions are dropped.
 */
import { SwarmError } from '../../../src/base/errors.ts'
import type { Transport, TransportHandler } from '../../../src/raft/index.ts'

type SendSnapshot = Transport['sendSnapshot']

/** Wraps another transport and drops its traffic while `isPartitioned` is set. */
export class PartitionableTransport implements Transport {
  readonly #inner: Transport
  isPartitioned = false

  constructor(inner: Transport) {
    this.#inner = inner
  }

  start(handler: TransportHandler): void {
    this.#inner.start({
      onMessage: (from, message) => {
        if (!this.isPartitioned) handler.onMessage(from, message)
      },
      onSnapshot: async (from, transfer) => {
        this.#assertConnected()
        await handler.onSnapshot(from, transfer)
      },
      onUnreachable: (peer, reason) => handler.onUnreachable(peer, reason),
    })
  }

  send(...[to, messages]: Parameters<Transport['send']>): void {
    if (!this.isPartitioned) this.#inner.send(to, messages)
  }

  async sendSnapshot(...[to, transfer, options]: Parameters<SendSnapshot>): Promise<void> {
    this.#assertConnected()
    await this.#inner.sendSnapshot(to, transfer, options)
  }

  close(): Promise<void> {
    return this.#inner.close()
  }

  #assertConnected(): void {
    if (this.isPartitioned) throw new SwarmError('UNAVAILABLE', 'raft: simulated network partition')
  }
}
