/**
 * The replicated map that the benchmark's servers hold. Values are stored as Latin-1 strings. A
 * view into the command would keep the command's whole frame in memory, and a frame can be 250
 * times larger than the value. A separate buffer would use three times the value's size.
 */
import type { CommittedEntry, StateMachine } from '../../src/raft/index.ts'
import { createFrameParser, parsePut, putFrameBytes, writePutFrame } from './kv-protocol.ts'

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
    return entries.map(() => undefined)
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    const [keys, values] = [[...this.#values.keys()], [...this.#values.values()]]
    let chunk = Buffer.alloc(0)
    let end = 0
    for (const [index, key] of keys.entries()) {
      const value = values[index] ?? ''
      const sizeBytes = putFrameBytes(key, value)
      if (end + sizeBytes > chunk.length) {
        if (end > 0) yield chunk.subarray(0, end)
        chunk = Buffer.allocUnsafe(Math.max(CHUNK_BYTES, sizeBytes))
        end = 0
      }
      writePutFrame(chunk, end, key, value)
      end += sizeBytes
    }
    yield await Promise.resolve(chunk.subarray(0, end))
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
