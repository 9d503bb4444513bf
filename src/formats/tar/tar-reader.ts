/**
 * A streaming tar reader: ustar, PAX (binary-safe), GNU long names, base-256 numbers.
 *
 * The caller pushes bytes in and pulls events out. The reader does no I/O and uses no promises, so
 * it serves both the asynchronous daemon and the unpacking child process. Memory is bounded to one
 * block plus one metadata body of at most `MAX_METADATA_BYTES`. Existing libraries do not fit:
 * tar-stream decodes PAX values as UTF-8, which corrupts capabilities, and node-tar does not
 * support extended attributes.
 *
 * ```
 *  header ──x,L,K,g──► metadata ──► padding ──► header
 *    ├──entry──► body ──► padding ──► header
 *    ├──sparse──► map ──► body ──► padding ──► header
 *    └──zero block──► ended (the rest is ignored)
 * ```
 */
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import {
  BLOCK_BYTES,
  hasValidChecksum,
  hasMagic,
  decodeHeader,
  decodePax,
  decodeContinuationBlock,
  paddingBytes,
  rawSize,
  typeFlag,
  untilNul,
} from './tar-header.ts'
import type { PaxRecords, TarEntry } from './tar-header.ts'
import { badTar } from './tar-error.ts'
import { SparseContent, SparseMapParser, addExtents } from './tar-sparse.ts'
import type { Extent, SparseHeader, FileSegment } from './tar-sparse.ts'

/**
 * An event from the reader, including the holes of sparse files. `data` is a view into the pushed
 * chunk, so use it before pulling the next event.
 */
type TarEvent =
  | { readonly type: 'entry'; readonly entry: TarEntry }
  | FileSegment
  | { readonly type: 'entryEnd' }

/** Limits on an archive. Exceeding one throws INVALID_ARGUMENT. */
export interface TarLimits {
  readonly maxEntries: number
  /** Defaults to {@link MAX_CONTENT_BYTES}. */
  readonly maxContentBytes?: number
}

/** Maximum size of one PAX header or GNU long name. */
const MAX_METADATA_BYTES = 1 << 20
/** Maximum total size of all files, including holes, which use no space in the archive. */
const MAX_CONTENT_BYTES = 64 * 2 ** 30
/** Maximum number of metadata headers before one entry. Only a hostile archive has more. */
const MAX_METADATA_HEADERS = 8
const NO_RECORDS: PaxRecords = new Map()

type State =
  | { readonly name: 'header' }
  | { readonly name: 'metadata'; readonly flag: string; readonly body: Uint8Array; filled: number }
  | { readonly name: 'map'; readonly entry: TarEntry; readonly sparse: SparseHeader }
  | {
      readonly name: 'body'
      remaining: number
      readonly padding: number
      readonly sparse?: SparseContent | undefined
    }
  | { readonly name: 'padding'; remaining: number }
  | { readonly name: 'ended' }

/** tar pads an archive to a whole record, which is 10 KiB by default. */
const PADDING_BYTES_MAX = 16 * 1024 * 1024

/** Reads one archive. */
export class TarReader {
  readonly #limits: TarLimits
  readonly #block = Buffer.alloc(BLOCK_BYTES)
  /** Number of bytes in `#block` so far. */
  #blockFilled = 0
  #state: State = { name: 'header' }
  #entries = 0
  #contentBytes = 0
  /** Number of bytes after the end of an empty archive. */
  #paddingBytes = 0
  #records = NO_RECORDS
  /** Metadata collected for the next entry. */
  #pax = NO_RECORDS
  #longPath: string | undefined
  #longLink: string | undefined
  #metadataHeaders = 0
  /** The state of the sparse map that is being read. */
  #extents: Extent[] = []
  #mapParser = new SparseMapParser()
  #mapBytes = 0

  constructor(limits: TarLimits) {
    this.#limits = limits
  }

  /** The PAX records of the latest entry. Keywords are byte strings. */
  get records(): PaxRecords {
    return this.#records
  }

  /** Whether only padding, if anything, precedes the next header. */
  get expectsHeader(): boolean {
    return this.#state.name === 'header' || this.#state.name === 'padding'
  }

  /**
   * Consumes the next bytes.
   * @yields the events that they contain
   * @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED
   */
  *push(chunk: Uint8Array): Generator<TarEvent, void> {
    let input = chunk
    while (input.length > 0) {
      const state = this.#state
      switch (state.name) {
        case 'header':
          input = this.#fillBlock(input)
          if (this.#blockFilled === BLOCK_BYTES) yield* this.#onBlock()
          break
        case 'metadata':
          input = this.#onMetadataBytes(state, input)
          break
        case 'map':
          input = this.#fillBlock(input)
          if (this.#blockFilled === BLOCK_BYTES) yield* this.#onMapBlock(state)
          break
        case 'body': {
          const bytes = input.subarray(0, state.remaining)
          input = input.subarray(bytes.length)
          state.remaining -= bytes.length
          if (state.sparse === undefined) yield { type: 'data', bytes }
          else yield* state.sparse.push(bytes)
          if (state.remaining === 0) yield* this.#endBody(state)
          break
        }
        case 'padding': {
          const skipped = Math.min(input.length, state.remaining)
          input = input.subarray(skipped)
          state.remaining -= skipped
          if (state.remaining === 0) this.#state = { name: 'header' }
          break
        }
        case 'ended':
          if (this.#entries === 0) this.#checkPadding(input)
          return
        default:
          state satisfies never
      }
    }
  }

  /**
   * Marks the end of the input. Unless `needsEndMarker` is set, the archive may end after any
   * entry. With `mayLackPadding`, it may even end right after the entry's content.
   * @throws INVALID_ARGUMENT if the archive is truncated
   */
  finish({ needsEndMarker = false, mayLackPadding = false } = {}): void {
    const { name } = this.#state
    const isAtEntryBoundary =
      (name === 'header' && this.#blockFilled === 0) || (name === 'padding' && mayLackPadding)
    if (name === 'ended') return
    if (!isAtEntryBoundary || this.#metadataHeaders > 0) throw badTar('archive is truncated')
    if (this.#entries === 0) throw badTar('not a tar archive')
    if (needsEndMarker) throw badTar('archive is truncated: its end marker is missing')
  }

  /** Disk images and sparse files also start with a zero block, but are not empty archives. */
  #checkPadding(input: Uint8Array): void {
    this.#paddingBytes += input.length
    if (this.#paddingBytes > PADDING_BYTES_MAX || input.some((byte) => byte !== 0)) {
      throw badTar('not a tar archive')
    }
  }

  #fillBlock(input: Uint8Array): Uint8Array {
    const bytes = input.subarray(0, BLOCK_BYTES - this.#blockFilled)
    this.#block.set(bytes, this.#blockFilled)
    this.#blockFilled += bytes.length
    return input.subarray(bytes.length)
  }

  *#onBlock(): Generator<TarEvent, void> {
    this.#blockFilled = 0
    if (this.#block[0] === 0 && this.#block.every((byte) => byte === 0)) {
      if (this.#metadataHeaders > 0) throw badTar('archive is truncated')
      this.#state = { name: 'ended' }
      return
    }
    if (!hasValidChecksum(this.#block)) {
      const isOtherFormat = this.#entries + this.#metadataHeaders === 0 && !hasMagic(this.#block)
      throw badTar(isOtherFormat ? 'not a tar archive' : 'header checksum is wrong')
    }
    const flag = typeFlag(this.#block)
    if (flag === 'x' || flag === 'g' || flag === 'L' || flag === 'K') {
      this.#beginMetadata(flag)
      return
    }
    const entry = this.#decodeEntry()
    yield { type: 'entry', entry }
    const { sparse } = entry
    if (sparse === undefined || sparse.rest === 'none') yield* this.#beginBody(entry)
    else {
      this.#extents = [...sparse.extents]
      this.#mapParser = new SparseMapParser()
      this.#mapBytes = 0
      this.#state = { name: 'map', entry, sparse }
    }
  }

  /**
   * Starts an entry's content. The first `mapBytes` bytes have already been read as a sparse map.
   * @yields the closing events if the content is empty
   */
  *#beginBody(entry: TarEntry, extents = entry.sparse?.extents, mapBytes = 0): Generator<TarEvent> {
    const { sparse } = entry
    const remaining = entry.sizeBytes - mapBytes
    const content =
      sparse === undefined
        ? undefined
        : new SparseContent(sparse.sizeBytes, extents ?? [], remaining)
    const body = { remaining, padding: paddingBytes(entry.sizeBytes), sparse: content }
    if (remaining === 0) yield* this.#endBody(body)
    else this.#state = { name: 'body', ...body }
  }

  *#onMapBlock({ entry, sparse }: State & { name: 'map' }): Generator<TarEvent> {
    this.#blockFilled = 0
    if (sparse.rest === 'blocks') {
      const { extents, hasMore } = decodeContinuationBlock(this.#block)
      addExtents(this.#extents, extents)
      if (!hasMore) yield* this.#beginBody(entry, this.#extents)
      return
    }
    this.#mapBytes += BLOCK_BYTES
    if (this.#mapBytes > entry.sizeBytes) throw badTar('the map of a sparse file is truncated')
    const extents = this.#mapParser.push(this.#block)
    if (extents !== undefined) yield* this.#beginBody(entry, extents, this.#mapBytes)
  }

  *#endBody(body: { readonly padding: number; readonly sparse?: SparseContent | undefined }) {
    if (body.sparse !== undefined) yield* body.sparse.end()
    yield this.#endEntry(body.padding)
  }

  #beginMetadata(flag: string): void {
    const size = rawSize(this.#block)
    if (size === 0 || size > MAX_METADATA_BYTES) throw badTar('metadata header has an invalid size')
    this.#metadataHeaders++
    if (this.#metadataHeaders > MAX_METADATA_HEADERS) throw badTar('too many metadata headers')
    this.#state = { name: 'metadata', flag, body: Buffer.allocUnsafe(size), filled: 0 }
  }

  #onMetadataBytes(state: State & { name: 'metadata' }, input: Uint8Array): Uint8Array {
    const bytes = input.subarray(0, state.body.length - state.filled)
    state.body.set(bytes, state.filled)
    state.filled += bytes.length
    if (state.filled === state.body.length) {
      this.#applyMetadata(state.flag, state.body)
      this.#state = stateAfterBody(paddingBytes(state.body.length))
    }
    return input.subarray(bytes.length)
  }

  #applyMetadata(flag: string, body: Uint8Array): void {
    if (flag === 'x') this.#pax = decodePax(body)
    else if (flag === 'L') this.#longPath = untilNul(body)
    else if (flag === 'K') this.#longLink = untilNul(body)
    // A global header ('g') is validated and then ignored, as in Go's reader, which Docker uses.
    else {
      decodePax(body)
      this.#metadataHeaders--
    }
  }

  #decodeEntry(): TarEntry {
    this.#entries++
    if (this.#entries > this.#limits.maxEntries) {
      throw badTar(`more than ${this.#limits.maxEntries} entries`)
    }
    const entry = decodeHeader(this.#block, {
      pax: this.#pax,
      longPath: this.#longPath,
      longLink: this.#longLink,
    })
    this.#contentBytes += entry.sparse?.sizeBytes ?? entry.sizeBytes
    const { maxContentBytes = MAX_CONTENT_BYTES } = this.#limits
    if (this.#contentBytes > maxContentBytes) {
      const message = `tar: the files are larger than ${maxContentBytes} bytes in total`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    this.#records = this.#pax
    this.#pax = NO_RECORDS
    this.#longPath = undefined
    this.#longLink = undefined
    this.#metadataHeaders = 0
    return entry
  }

  #endEntry(padding: number): TarEvent {
    assert(padding < BLOCK_BYTES, 'padding must be shorter than a block')
    this.#state = stateAfterBody(padding)
    return { type: 'entryEnd' }
  }
}

function stateAfterBody(padding: number): State {
  return padding === 0 ? { name: 'header' } : { name: 'padding', remaining: padding }
}
