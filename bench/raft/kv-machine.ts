/**
 * The replicated map that the benchmark's servers hold. Values are stored as Latin-1 strings. A
 * view into the command would keep the command's whole frame in memory, and a frame can be 250
 * times larger than the value. A separate buffer would use three times the value's size.
 */
import type { CommittedEntry, StateMachine } from '../../src/raft/index.ts'
import { encodeFrame, createFrameParser, parsePut, encodePut } from './kv-protocol.ts'

/** Size of a snapshot chunk. */
const CHUNK_BYTES = 256 * 1024

/** A key-value state machine. Commands have no response. */
export class KvMachine implements StateMachine<undefined> {
  #values = new Map<string, string>()

  get(key: string): Uint8Array | undefined {
    const value = this.#values.get(key)
    return value === undefined ? undefined : Buffer.from(value, 'latin1')
  }

  apply(entries: readonly CommittedEntry[]): readonly undefined[] {
    for (const { data } of entries) this.#values.set(...parsePut(data))
    return Array.from<undefined>({ length: entries.length })
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    const view = [...this.#values]
    let parts: Buffer[] = []
    let size = 0
    for (const [key, value] of view) {
      const command = encodePut(Buffer.from(key, 'latin1'), Buffer.from(value, 'latin1'))
      const part = encodeFrame(0, 0, command)
      parts.push(part)
      size += part.length
      if (size < CHUNK_BYTES) continue
      yield Buffer.concat(parts)
      parts = []
      size = 0
    }
    yield await Promise.resolve(Buffer.concat(parts))
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const values = new Map<string, string>()
    const parse = createFrameParser((_id, _code, content) => {
      values.set(...parsePut(content))
    })
    for await (const chunk of source) parse(Buffer.from(chunk))
    this.#values = values
  }
}
