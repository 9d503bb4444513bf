/**
 * The entries of a manifest, held as its text in blocks. The first blocks also keep their objects,
 * so that a small volume is fast. The others are compressed, and then a small file takes about 30
 * bytes, a tenth of what its objects would. Their entries are parsed each time, so read them in
 * order, and do not compare them by identity.
 */
import { createHash } from 'node:crypto'
import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { at } from '../../base/assert.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { Entry } from './entry.ts'

/** A block ends with the line that reaches this length. */
const BLOCK_LENGTH = 64 << 10
/** A larger block is mostly one file's digests, which do not compress and are slow to parse. */
const COMPRESSED_BYTES_MAX = 1 << 20
const KEPT_BYTES_MAX = 5 << 20
const FAST = { params: { [constants.ZSTD_c_compressionLevel]: 1 } }
const ENTRIES_PER_SLICE = 1_000

/** An entry, or its line. */
type Item = Entry | string

interface Block {
  readonly firstEntry: number
  /** The position and length of the uncompressed lines. */
  readonly offset: number
  readonly sizeBytes: number
  /** The text, which is compressed if this is shorter than `sizeBytes`. */
  readonly stored: Buffer
  readonly entries: readonly Entry[] | undefined
}

/** Computes a digest of the files' names, owners, modes, sizes and times. */
export class Fingerprint {
  readonly #hash = createHash('sha256')
  #text = ''

  /** Returns the metadata as JSON. Stored fingerprints depend on the order of the fields. */
  add({ path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath }: Entry): string {
    const json = JSON.stringify({ path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath })
    this.#text += json
    if (this.#text.length >= BLOCK_LENGTH) {
      this.#hash.update(this.#text)
      this.#text = ''
    }
    return json
  }

  finish(): string {
    return this.#hash.update(this.#text).digest('base64')
  }
}

export class EntryListBuilder {
  readonly #blocks: Block[] = []
  readonly #fingerprint = new Fingerprint()
  /** The entries that are not in a block yet, and their lines. */
  #entries: Entry[] = []
  #text = ''
  #length = 0
  #dataBytes = 0

  get length(): number {
    return this.#length
  }

  add(entry: Entry): void {
    const metadata = this.#fingerprint.add(entry).slice(0, -1)
    const xattrs = entry.xattrs.length === 0 ? '[]' : JSON.stringify(entry.xattrs)
    // Keys are base64, so they need no escaping.
    const segments = entry.segments.map(({ index, keys }) => `{"index":${index},"keys":"${keys}"}`)
    this.#text += `${metadata},"xattrs":${xattrs},"segments":[${segments.join()}]}\n`
    this.#entries.push(entry)
    this.#length += 1
    this.#dataBytes = Math.min(this.#dataBytes + entry.sizeBytes, Number.MAX_SAFE_INTEGER)
    if (this.#text.length >= BLOCK_LENGTH) this.#endBlock()
  }

  finish(): EntryList {
    if (this.#text !== '') this.#endBlock()
    const fingerprint = this.#fingerprint.finish()
    const totals = { length: this.#length, dataBytes: this.#dataBytes, fingerprint }
    return new EntryList(this.#blocks, totals)
  }

  #endBlock(): void {
    const bytes = Buffer.from(this.#text)
    const offset = endOf(this.#blocks)
    const isKept = offset + bytes.length <= KEPT_BYTES_MAX || bytes.length > COMPRESSED_BYTES_MAX
    this.#blocks.push({
      firstEntry: this.#length - this.#entries.length,
      offset,
      sizeBytes: bytes.length,
      stored: isKept ? bytes : compress(bytes),
      entries: isKept ? this.#entries : undefined,
    })
    this.#entries = []
    this.#text = ''
  }
}

export class EntryList implements Iterable<Entry> {
  readonly length: number
  /** The total size of the files. */
  readonly dataBytes: number
  readonly fingerprint: string
  readonly #blocks: readonly Block[]
  #lastBlock: { readonly block: Block; readonly items: readonly Item[] } | undefined
  /** The entry of a large file is asked for once for each segment. */
  #lastEntry: { readonly index: number; readonly entry: Entry } | undefined

  constructor(
    blocks: readonly Block[],
    totals: Pick<EntryList, 'length' | 'dataBytes' | 'fingerprint'>,
  ) {
    this.#blocks = blocks
    this.length = totals.length
    this.dataBytes = totals.dataBytes
    this.fingerprint = totals.fingerprint
  }

  /** The size of all lines. */
  get textBytes(): number {
    return endOf(this.#blocks)
  }

  /** Returns a byte range of the lines. */
  text(start: number, end: number): Buffer {
    const overlapping = this.#blocks.filter(
      ({ offset, sizeBytes }) => offset < end && offset + sizeBytes > start,
    )
    return Buffer.concat(
      overlapping.map((block) =>
        textOf(block).subarray(Math.max(0, start - block.offset), end - block.offset),
      ),
    )
  }

  at(index: number): Entry | undefined {
    if (index >= this.length) return undefined
    if (this.#lastEntry?.index === index) return this.#lastEntry.entry
    const item = this.#lastBlock?.items[index - this.#lastBlock.block.firstEntry]
    this.#lastEntry = { index, entry: toEntry(item ?? this.#loadItem(index)) }
    return this.#lastEntry.entry
  }

  *[Symbol.iterator](): Generator<Entry> {
    for (const block of this.#blocks) for (const item of itemsOf(block)) yield toEntry(item)
  }

  /** @yields the text of each entry */
  *lines(): Generator<string, undefined> {
    for (const block of this.#blocks) yield* linesIn(block)
  }

  equals(other: EntryList): boolean {
    return (
      this.length === other.length &&
      this.#blocks.every(({ stored }, index) => other.#blocks[index]?.stored.equals(stored))
    )
  }

  /** Returns a function that finds a regular file by its path. */
  async indexFiles(): Promise<(path: string) => Entry | undefined> {
    const positions = new PackedMap<number>()
    const slices = new StepSlices(ENTRIES_PER_SLICE)
    let index = 0
    for (const { path, type } of this) {
      if (type === 'file') positions.set(path, index)
      index += 1
      await slices.maybeYield()
    }
    return (path) => {
      const position = positions.get(path)
      return position === undefined ? undefined : this.at(position)
    }
  }

  #loadItem(index: number): Item {
    const number = this.#blocks.findLastIndex(({ firstEntry }) => firstEntry <= index)
    const block = at(this.#blocks, number)
    this.#lastBlock = { block, items: itemsOf(block) }
    return at(this.#lastBlock.items, index - block.firstEntry)
  }
}

export const NO_ENTRIES: EntryList = new EntryListBuilder().finish()

function endOf(blocks: readonly Block[]): number {
  const last = blocks.at(-1)
  return last === undefined ? 0 : last.offset + last.sizeBytes
}

function compress(bytes: Buffer): Buffer {
  const compressed = zstdCompressSync(bytes, FAST)
  // The result is copied, because it is a view of a larger buffer.
  return compressed.length < bytes.length ? Buffer.from(new Uint8Array(compressed).buffer) : bytes
}

function textOf({ stored, sizeBytes }: Block): Buffer {
  if (stored.length === sizeBytes) return stored
  return zstdDecompressSync(stored, { chunkSize: sizeBytes + constants.Z_MIN_CHUNK })
}

function linesIn(block: Block): readonly string[] {
  return textOf(block)
    .toString('utf8', 0, block.sizeBytes - 1)
    .split('\n')
}

function itemsOf(block: Block): readonly Item[] {
  return block.entries ?? linesIn(block)
}

function toEntry(item: Item): Entry {
  // The cast is safe because only the builder writes these lines.
  return typeof item === 'string' ? (JSON.parse(item) as Entry) : item
}
