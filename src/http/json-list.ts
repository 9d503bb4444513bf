/** Builds and encodes JSON arrays that may be too long for one iteration of the event loop. */
import { setImmediate } from 'node:timers/promises'
import { json, type Reply } from './reply.ts'

/** Formatting or encoding this many tasks takes a few milliseconds. */
export const ITEMS_PER_SLICE = 250

async function* inBatches<T>(items: readonly T[]): AsyncGenerator<readonly T[]> {
  for (let start = 0; start < items.length; start += ITEMS_PER_SLICE) {
    if (start > 0) await setImmediate()
    yield items.slice(start, start + ITEMS_PER_SLICE)
  }
}

/** Like `json(items.map(format))`, but the store may change between two calls of `format`. */
export async function jsonList<T>(
  items: readonly T[],
  format: (item: T) => object,
): Promise<Reply> {
  const body: object[] = []
  for await (const batch of inBatches(items)) body.push(...batch.map(format))
  return json(body)
}

/** Returns the JSON text of `body`, followed by a newline. */
export async function encodeList(body: readonly unknown[]): Promise<Buffer> {
  const chunks = [Buffer.from('[')]
  for await (const batch of inBatches(body)) {
    const separator = chunks.length === 1 ? '' : ','
    chunks.push(Buffer.from(separator + JSON.stringify(batch).slice(1, -1)))
  }
  return Buffer.concat([...chunks, Buffer.from(']\n')])
}
