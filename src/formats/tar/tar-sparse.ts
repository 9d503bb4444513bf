/**
 * Sparse files in archives of GNU tar: the content between holes, and a map of where it goes. The
 * map stands in the header (`S`, with blocks after it), in PAX records (0.0 and 0.1), or at the
 * beginning of the content (1.0). Source: GNU tar manual, "Storing Sparse Files".
 */
import type { SwarmError } from '../../base/errors.ts'
import { badTar } from './tar-error.ts'

/** A piece of content. */
export interface Extent {
  readonly offset: number
  readonly sizeBytes: number
}

/** What a header says of a sparse file. */
export interface SparseHeader {
  /** Of the file with its holes. */
  readonly sizeBytes: number
  /** As far as the header has them. */
  readonly extents: readonly Extent[]
  /** Where the rest of the map is. */
  readonly rest: 'none' | 'blocks' | 'content'
}

/** What a stretch of a file is. */
export type Stretch =
  | { readonly type: 'data'; readonly bytes: Uint8Array }
  | { readonly type: 'hole'; readonly sizeBytes: number }

/** Puts the stored content of one sparse file into its places. */
export class SparseContent {
  readonly #sizeBytes: number
  readonly #extents: readonly Extent[]
  #next = 0
  #position = 0

  /** @throws INVALID_ARGUMENT for a map that is not of such a file */
  constructor(sizeBytes: number, extents: readonly Extent[], storedBytes: number) {
    let end = 0
    let total = 0
    for (const extent of extents) {
      if (extent.offset < end) throw badTar('the map of a sparse file is not in order')
      end = extent.offset + extent.sizeBytes
      total += extent.sizeBytes
    }
    if (end > sizeBytes || total !== storedBytes) throw badTar('the map of a sparse file is wrong')
    this.#sizeBytes = sizeBytes
    this.#extents = extents.filter((extent) => extent.sizeBytes > 0)
  }

  /**
   * Takes the next stored bytes.
   * @yields them with the holes before them
   */
  *take(bytes: Uint8Array): Generator<Stretch, void> {
    let rest = bytes
    while (rest.length > 0) {
      const extent = this.#extents[this.#next]
      // The sizes were compared before.
      if (extent === undefined) return
      yield* this.#holeTo(extent.offset)
      const end = extent.offset + extent.sizeBytes
      const part = rest.subarray(0, end - this.#position)
      yield { type: 'data', bytes: part }
      rest = rest.subarray(part.length)
      this.#position += part.length
      if (this.#position === end) this.#next += 1
    }
  }

  /**
   * All stored bytes were taken.
   * @yields the hole at the end
   */
  *end(): Generator<Stretch, void> {
    yield* this.#holeTo(this.#sizeBytes)
  }

  *#holeTo(offset: number): Generator<Stretch, void> {
    const sizeBytes = offset - this.#position
    // Within a piece of content there is none.
    if (sizeBytes <= 0) return
    this.#position = offset
    yield { type: 'hole', sizeBytes }
  }
}

/** Most pieces of one file; more is an attack. */
const EXTENTS_MAX = 1_000_000
/** Longest line of a map: a 64-bit number. */
const LINE_DIGITS_MAX = 20

/** Adds pieces to those of a file. @throws INVALID_ARGUMENT when there are too many */
export function addExtents(all: Extent[], more: readonly Extent[]): void {
  all.push(...more)
  if (all.length > EXTENTS_MAX) throw badTar('a sparse file has too many pieces')
}

/** The map at the beginning of the content, which comes in blocks: decimal numbers, one a line. */
export class SparseMapText {
  #text = ''
  readonly #numbers: number[] = []

  /** Takes a block; returns the map when that was its last. @throws INVALID_ARGUMENT */
  take(block: Uint8Array): readonly Extent[] | undefined {
    const lines = (this.#text + Buffer.from(block).toString('latin1')).split('\n')
    this.#text = lines.pop() ?? ''
    for (const line of lines) {
      this.#numbers.push(decimal(line))
      const [count = 0] = this.#numbers
      if (count > EXTENTS_MAX) throw badTar('a sparse file has too many pieces')
      if (this.#numbers.length === 1 + 2 * count) return pairs(this.#numbers.slice(1))
    }
    if (this.#text.length > LINE_DIGITS_MAX) throw malformed()
    return undefined
  }
}

/** Offsets and sizes in turn, as extents. @throws INVALID_ARGUMENT for an odd number */
export function pairs(numbers: readonly number[]): readonly Extent[] {
  if (numbers.length % 2 !== 0) throw badTar('the map of a sparse file is cut short')
  return Array.from({ length: numbers.length / 2 }, (_, index) => ({
    offset: numbers[2 * index] ?? 0,
    sizeBytes: numbers[2 * index + 1] ?? 0,
  }))
}

/** @throws INVALID_ARGUMENT */
export function decimal(text: string): number {
  const value = Number(text)
  if (/^[0-9]+$/.test(text) && Number.isSafeInteger(value)) return value
  throw malformed()
}

function malformed(): SwarmError {
  return badTar('the map of a sparse file is malformed')
}
