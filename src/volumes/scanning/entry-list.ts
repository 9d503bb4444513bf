/**
 * The entries of a manifest, held as its text in blocks. The first blocks also keep their objects,
 * so that a small volume is fast. The others are compressed, and then a small file takes about 30
 * bytes, a tenth of what its objects would. Their entries are parsed each time, so read them in
 * order, and do not compare them by identity. Two versions of a volume share their equal blocks.
 */
import { createHash } from 'node:crypto'
import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { at } from '../../base/assert.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { lastAtMost, prefixSums } from '../../image/chunks/offsets.ts'
import type { Entry } from './entry.ts'
import { countLeading, orderKey } from './walk-order.ts'

/** A block ends with the line that reaches this length. */
const BLOCK_LENGTH = 64 << 10
/** A larger block is mostly one file's digests, which do not compress and are slow to parse. */
const COMPRESSED_BYTES_MAX = 1 << 20
const KEPT_BYTES_MAX = 5 << 20
const FAST = { params: { [constants.ZSTD_c_compressionLevel]: 1 } }
const BYTES_PER_SLICE = 512 << 10
/** The end of a line, after its metadata. A string cannot contain an unescaped quote. */
const AFTER_METADATA = /,"xattrs":[^\n]*\n/g

/** An entry, or its line. */
type Item = Entry | string

/** Text, which is compressed if `stored` is shorter than `sizeBytes`. */
export interface StoredText {
  readonly sizeBytes: number
  readonly stored: Buffer
}

export interface Block extends StoredText {
  readonly length: number
  /** The total size of the files. */
  readonly dataBytes: number
  readonly firstPath: string
  readonly last: Pick<Entry, 'path' | 'type'>
  readonly hasHardLinks: boolean
  readonly entries?: readonly Entry[] | undefined
}

/** Returns the start of an entry's line. Stored fingerprints depend on the order of the fields. */
export function metadataJson(entry: Entry): string {
  const { path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath } = entry
  return JSON.stringify({ path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath })
}

export class EntryListBuilder {
  readonly #blocks: Block[] = []
  /** The entries that are not in a block yet, and their lines. */
  #entries: Entry[] = []
  #text = ''
  #length = 0
  #builtBytes = 0
  #cutBlocks = 0

  get length(): number {
    return this.#length
  }

  /** Whether a walk could list this path next, because it sorts last and its parent is listed. */
  canContinueWith(path: string): boolean {
    const last = this.#entries.at(-1) ?? this.#blocks.at(-1)?.last
    if (last === undefined) return path === '.'
    const prefix = path.slice(0, path.lastIndexOf('/') + 1)
    const isInside = (last.type === 'directory' ? `${last.path}/` : last.path).startsWith(prefix)
    return prefix !== '' && isInside && orderKey(path) > orderKey(last.path)
  }

  add(entry: Entry): void {
    const metadata = metadataJson(entry).slice(0, -1)
    const xattrs = entry.xattrs.length === 0 ? '[]' : JSON.stringify(entry.xattrs)
    // Keys are base64, so they need no escaping.
    const segments = entry.segments.map(({ index, keys }) => `{"index":${index},"keys":"${keys}"}`)
    this.#text += `${metadata},"xattrs":${xattrs},"segments":[${segments.join()}]}\n`
    this.#entries.push(entry)
    this.#length += 1
    if (this.#text.length >= BLOCK_LENGTH) this.#endBlock()
  }

  addBlock(block: Block): void {
    this.#endBlock()
    this.#blocks.push(block)
    this.#length += block.length
  }

  /** Ends the current block, and returns the blocks since the last call. */
  cut(): readonly Block[] {
    this.#endBlock()
    const blocks = this.#blocks.slice(this.#cutBlocks)
    this.#cutBlocks = this.#blocks.length
    return blocks
  }

  finish(): EntryList {
    this.#endBlock()
    return new EntryList(this.#blocks)
  }

  #endBlock(): void {
    const entries = this.#entries
    if (entries.length === 0) return
    const bytes = Buffer.from(this.#text)
    this.#builtBytes += bytes.length
    const isKept = this.#builtBytes <= KEPT_BYTES_MAX || bytes.length > COMPRESSED_BYTES_MAX
    const { path, type } = at(entries, entries.length - 1)
    this.#blocks.push({
      ...(isKept ? { sizeBytes: bytes.length, stored: bytes, entries } : compress(bytes)),
      length: entries.length,
      dataBytes: totalBytes(entries),
      firstPath: at(entries, 0).path,
      last: { path, type },
      hasHardLinks: entries.some((entry) => entry.type === 'hardlink'),
    })
    this.#entries = []
    this.#text = ''
  }
}

export class EntryList implements Iterable<Entry> {
  readonly blocks: readonly Block[]
  readonly length: number
  /** The size of all lines. */
  readonly textBytes: number
  /** The total size of the files. */
  readonly dataBytes: number
  /** The number of each block's first entry, and the position of its first line. */
  readonly #firstEntries: Float64Array
  readonly #offsets: Float64Array
  #fingerprint: Promise<string> | undefined
  #lastBlock: { readonly number: number; readonly items: readonly Item[] } | undefined
  /** The entry of a large file is asked for once for each segment. */
  #lastEntry: { readonly index: number; readonly entry: Entry } | undefined

  constructor(blocks: readonly Block[]) {
    this.blocks = blocks
    this.#firstEntries = prefixSums(blocks.map(({ length }) => length))
    this.#offsets = prefixSums(blocks.map(({ sizeBytes }) => sizeBytes))
    this.length = at(this.#firstEntries, blocks.length)
    this.textBytes = at(this.#offsets, blocks.length)
    this.dataBytes = totalBytes(blocks.map(({ dataBytes }) => ({ sizeBytes: dataBytes })))
  }

  /** Returns a byte range of the lines. */
  text(start: number, end: number): Buffer {
    const [first, last] = [lastAtMost(this.#offsets, start), lastAtMost(this.#offsets, end - 1)]
    const text = Buffer.concat(this.blocks.slice(first, last + 1).map((block) => textOf(block)))
    const offset = at(this.#offsets, first)
    return text.subarray(Math.max(0, start - offset), Math.max(0, end - offset))
  }

  at(index: number): Entry | undefined {
    if (index >= this.length) return undefined
    if (this.#lastEntry?.index === index) return this.#lastEntry.entry
    const number = lastAtMost(this.#firstEntries, index)
    if (this.#lastBlock?.number !== number)
      this.#lastBlock = { number, items: itemsOf(at(this.blocks, number)) }
    const entry = toEntry(at(this.#lastBlock.items, index - at(this.#firstEntries, number)))
    this.#lastEntry = { index, entry }
    return entry
  }

  /** Returns the number of the entry that has this path, if the list is in the order of a walk. */
  indexOf(path: string): number | undefined {
    const key = orderKey(path)
    const number = this.#blockWith(key)
    const first = at(this.#firstEntries, number)
    const precedes = (offset: number): boolean =>
      orderKey(this.at(first + offset)?.path ?? '') < key
    const index = first + countLeading(this.blocks[number]?.length ?? 0, precedes)
    return this.at(index)?.path === path ? index : undefined
  }

  *[Symbol.iterator](): Generator<Entry> {
    for (const block of this.blocks) yield* entriesIn(block)
  }

  /** Returns a list in which some files, by path, have other segments. */
  async withSegments(byPath: ReadonlyMap<string, Entry['segments']>): Promise<EntryList> {
    const numbers = byPath.keys().map((path) => this.#blockWith(orderKey(path)))
    const changed = new Set(numbers)
    const builder = new EntryListBuilder()
    const slices = new StepSlices(BYTES_PER_SLICE)
    for (const [number, block] of this.blocks.entries()) {
      if (!changed.has(number)) {
        builder.addBlock(block)
        continue
      }
      for (const entry of entriesIn(block))
        builder.add({ ...entry, segments: byPath.get(entry.path) ?? entry.segments })
      await slices.maybeYield(block.sizeBytes)
    }
    return builder.finish()
  }

  /** @yields the number and the line of each entry, except in the blocks that `other` shares */
  *linesNotIn(other: EntryList): Generator<readonly [number, string], undefined> {
    const shared = new Set(other.blocks)
    for (const [number, block] of this.blocks.entries()) {
      let index = at(this.#firstEntries, number)
      for (const line of shared.has(block) ? [] : linesIn(block)) yield [index++, line]
    }
  }

  /** Both lists must be in the order of a walk. */
  async equals(other: EntryList): Promise<boolean> {
    const slices = new StepSlices(BYTES_PER_SLICE)
    const otherLines = other.linesNotIn(this)
    for (const [, line] of this.linesNotIn(other)) {
      if (line !== otherLines.next().value?.[1]) return false
      await slices.maybeYield(line.length)
    }
    return this.length === other.length
  }

  /** Computes a digest of the files' names, owners, modes, sizes and times. */
  fingerprint(): Promise<string> {
    return (this.#fingerprint ??= this.#hashMetadata())
  }

  async #hashMetadata(): Promise<string> {
    const hash = createHash('sha256')
    const slices = new StepSlices(BYTES_PER_SLICE)
    for (const block of this.blocks) {
      hash.update(textOf(block).toString('latin1').replaceAll(AFTER_METADATA, '}'), 'latin1')
      await slices.maybeYield(block.sizeBytes)
    }
    return hash.digest('base64')
  }

  #blockWith(key: string): number {
    const { blocks } = this
    return countLeading(blocks.length, (number) => orderKey(at(blocks, number).last.path) < key)
  }
}

export const NO_ENTRIES: EntryList = new EntryList([])

export function totalBytes(entries: readonly Pick<Entry, 'sizeBytes'>[]): number {
  const sum = entries.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0)
  return Math.min(sum, Number.MAX_SAFE_INTEGER)
}

export function compress(bytes: Buffer): StoredText {
  const compressed = zstdCompressSync(bytes, FAST)
  // The result is copied, because it is a view of a larger buffer.
  const isSmaller = compressed.length < bytes.length
  const stored = isSmaller ? Buffer.from(new Uint8Array(compressed).buffer) : bytes
  return { sizeBytes: bytes.length, stored }
}

export function textOf({ stored, sizeBytes }: StoredText): Buffer {
  if (stored.length === sizeBytes) return stored
  return zstdDecompressSync(stored, { chunkSize: sizeBytes + constants.Z_MIN_CHUNK })
}

export function linesIn(block: Block): readonly string[] {
  return textOf(block)
    .toString('utf8', 0, block.sizeBytes - 1)
    .split('\n')
}

function entriesIn(block: Block): readonly Entry[] {
  return itemsOf(block).map((item) => toEntry(item))
}

function itemsOf(block: Block): readonly Item[] {
  return block.entries ?? linesIn(block)
}

function toEntry(item: Item): Entry {
  // The cast is safe because only the builder writes these lines.
  return typeof item === 'string' ? (JSON.parse(item) as Entry) : item
}
