/**
 * The snapshot encoding: a sequence of frames, each with a 4-byte big-endian length and a
 * MessagePack body. The first frame is the header. Lists of objects or requests follow, and an end
 * marker reveals truncation. Objects are sorted by ID, so equal stores produce identical bytes. The
 * reader accepts arbitrary chunk boundaries.
 */
import { SwarmError } from '../base/errors.ts'
import { auditEventShape, type AuditEvent } from './audit/audit-event.ts'
import { featuresAt } from './features.ts'
import { FIRST_FORMAT, LATEST_FORMAT, formatOf, newerFormatError, releaseOf } from './format.ts'
import { byId, sortGradually } from './id-order.ts'
import { pack, unpack } from './message-pack.ts'
import { isRecord } from './plain-value.ts'
import { TemplateNumbers, withTemplate } from './snapshot-templates.ts'
import type { StoreImage } from './store.ts'
import { TABLES, definitionOf, tableNames } from './tables.ts'
import type { AnyObject, TableDefinitions, TableName } from './tables.ts'
import type { Cluster } from './tables/cluster.ts'
import type { Task } from './tables/tasks.ts'
import type { TransactionResult } from './transactions/transaction.ts'

/** Number of objects or requests per frame. The writer yields between frames. */
const SNAPSHOT_FRAME_ITEMS = 100

/**
 * Maximum frame size. It is more than 100 of the largest possible objects need, so a longer frame
 * must be corrupt.
 */
const SNAPSHOT_FRAME_BYTES_MAX = 256 * 1024 * 1024

const LENGTH_BYTES = 4

/**
 * Encodes `image` as a snapshot.
 * @yields frames
 */
export async function* writeSnapshot(image: StoreImage): AsyncGenerator<Uint8Array> {
  const cluster = image.tables.get('cluster')?.toSorted(byId)[0] as Cluster | undefined
  const format = formatOf({ cluster: () => cluster })
  yield frame(buildHeader(format, image.index))
  const templates = new TemplateNumbers()
  for (const [type, objects] of image.tables) {
    const hasTemplates = type === 'tasks' && featuresAt(format).snapshotTemplates
    for (const items of slices(await sortGradually(objects))) {
      yield frame(hasTemplates ? { type, ...templates.encode(items as Task[]) } : { type, items })
    }
  }
  for (const items of slices<unknown>(image.requests)) yield frame({ type: 'requests', items })
  for (const items of slices<unknown>(image.audit)) yield frame({ type: 'audit', items })
  yield frame({ type: 'end' })
}

/**
 * Builds the header frame. From format 2 on, it names the oldest release that can read the
 * snapshot.
 */
function buildHeader(format: number, index: number): object {
  const release = format === FIRST_FORMAT ? {} : { release: releaseOf(format) }
  return { type: 'skein store', format, ...release, index }
}

/** Decodes a snapshot of a store with `tables`. @throws STORAGE_CORRUPT, NEWER_FORMAT */
export async function readSnapshot(
  source: AsyncIterable<Uint8Array>,
  tables: TableDefinitions = TABLES,
): Promise<StoreImage> {
  const reader = new SnapshotReader(tables)
  for await (const body of splitFrames(source)) reader.onFrame(decodeFrame(body))
  return reader.finish()
}

/** Collects frames and checks their order. */
class SnapshotReader {
  #status: 'header' | 'body' | 'end' = 'header'
  #index = 0
  /** The task templates read so far. Undefined if the format stores them in the tasks. */
  #templates: unknown[] | undefined
  readonly #tables: TableDefinitions
  readonly #lists: ReadonlyMap<TableName, AnyObject[]>
  readonly #requests: (readonly [string, TransactionResult])[] = []
  readonly #audit: AuditEvent[] = []

  constructor(tables: TableDefinitions) {
    this.#tables = tables
    this.#lists = new Map(tableNames(tables).map((name) => [name, []]))
  }

  onFrame(value: Readonly<Record<string, unknown>>): void {
    if (this.#status === 'end') throw corrupt('there is data after the end marker')
    if (this.#status === 'header') this.#onHeader(value)
    else if (value['type'] === 'end') this.#status = 'end'
    else this.#onItems(value)
  }

  finish(): StoreImage {
    if (this.#status !== 'end') throw corrupt('the end marker is missing')
    const [index, tables, requests, audit] = [this.#index, this.#lists, this.#requests, this.#audit]
    return { index, tables, requests, audit }
  }

  #onHeader(value: Readonly<Record<string, unknown>>): void {
    const { type, format, release, index } = value
    if (type !== 'skein store') throw corrupt('the header is missing')
    if (!Number.isSafeInteger(format) || Number(format) < FIRST_FORMAT) {
      throw corrupt(`unknown format ${String(format)}`)
    }
    if (Number(format) > LATEST_FORMAT) {
      throw newerFormatError(`store snapshot of format ${String(format)}`, release)
    }
    if (typeof index !== 'number') throw corrupt('the index is missing')
    this.#index = index
    if (featuresAt(Number(format)).snapshotTemplates) this.#templates = []
    this.#status = 'body'
  }

  #onItems(value: Readonly<Record<string, unknown>>): void {
    const { type, items, templates } = value
    if (!Array.isArray(items)) throw corrupt('a frame has no items')
    const known = type === 'tasks' ? this.#templates : undefined
    if (Array.isArray(templates)) for (const template of templates) known?.push(template)
    for (const item of items as readonly unknown[]) {
      this.#onItem(type, known === undefined ? item : withTemplate(item, known))
    }
  }

  #onItem(type: unknown, item: unknown): void {
    if (type === 'requests') {
      this.#requests.push(asRequest(item))
      return
    }
    if (type === 'audit') {
      const violation = auditEventShape(item)
      if (violation !== undefined) throw corrupt(`an audit event ${violation}`)
      this.#audit.push(item as AuditEvent)
      return
    }
    const table = tableNames(this.#tables).find((name) => name === type)
    if (table === undefined) throw corrupt(`unknown table ${String(type)}`)
    const problem = definitionOf(this.#tables, table).shape(item)
    if (problem !== undefined) throw corrupt(`an object of ${table} ${problem}`)
    this.#lists.get(table)?.push(item as AnyObject)
  }
}

function asRequest(item: unknown): readonly [string, TransactionResult] {
  if (!Array.isArray(item) || typeof item[0] !== 'string' || !isRecord(item[1])) {
    throw corrupt('a request is malformed')
  }
  return item as unknown as readonly [string, TransactionResult]
}

function* slices<T>(items: readonly T[]): Generator<readonly T[]> {
  for (let start = 0; start < items.length; start += SNAPSHOT_FRAME_ITEMS) {
    yield items.slice(start, start + SNAPSHOT_FRAME_ITEMS)
  }
}

function frame(value: unknown): Uint8Array {
  const body = pack(value)
  const bytes = new Uint8Array(LENGTH_BYTES + body.length)
  new DataView(bytes.buffer).setUint32(0, body.length)
  bytes.set(body, LENGTH_BYTES)
  return bytes
}

function decodeFrame(body: Uint8Array): Readonly<Record<string, unknown>> {
  let value: unknown
  try {
    value = unpack(body)
  } catch (error) {
    throw new SwarmError('STORAGE_CORRUPT', 'store snapshot: a frame is damaged', { cause: error })
  }
  if (!isRecord(value)) throw corrupt('a frame is not a record')
  return value
}

/**
 * Splits an arbitrarily chunked byte stream into frame bodies.
 * @yields bodies, without the length prefix
 */
async function* splitFrames(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let pending: Uint8Array[] = []
  let available = 0
  let needed = LENGTH_BYTES
  for await (const chunk of source) {
    pending.push(chunk)
    available += chunk.length
    if (available < needed) continue
    let rest = Buffer.concat(pending)
    for (;;) {
      needed = firstFrameSize(rest)
      if (rest.length < needed || rest.length < LENGTH_BYTES) break
      yield rest.subarray(LENGTH_BYTES, needed)
      rest = rest.subarray(needed)
    }
    pending = [rest]
    available = rest.length
  }
  if (available > 0) throw corrupt('the last frame is truncated')
}

/**
 * Returns the size of the first frame in `buffer`, including its length prefix. If the prefix is
 * incomplete, it returns the size of the prefix.
 */
function firstFrameSize(buffer: Buffer): number {
  if (buffer.length < LENGTH_BYTES) return LENGTH_BYTES
  const length = buffer.readUInt32BE(0)
  if (length > SNAPSHOT_FRAME_BYTES_MAX) throw corrupt('a frame exceeds the size limit')
  return LENGTH_BYTES + length
}

function corrupt(reason: string): SwarmError {
  return new SwarmError('STORAGE_CORRUPT', `store snapshot: ${reason}`)
}
