/**
 * Reads sparse files in GNU tar archives. An archive stores only a file's data extents, plus a map
 * of their offsets. The map is in the header (type `S`, with continuation blocks), in PAX records
 * (versions 0.0 and 0.1), or at the start of the content (1.0). Source: GNU tar manual, "Storing
 * Sparse Files".
 */
import type { SwarmError } from '../../base/errors.ts'
import { badTar } from './tar-error.ts'

/** A range of a sparse file that contains data. */
export interface Extent {
  readonly offset: number
  readonly sizeBytes: number
}

/** The header fields of a sparse file. */
export interface SparseHeader {
  /** The size of the file, including holes. */
  readonly sizeBytes: number
  /** The extents listed in the header itself. */
  readonly extents: readonly Extent[]
  /**
   * Where the rest of the map is stored: in continuation blocks, at the start of the content, or
   * `none` if the header lists all extents.
   */
  readonly rest: 'none' | 'blocks' | 'content'
}

/** A run of data or a hole. */
export type FileSegment =
  | { readonly type: 'data'; readonly bytes: Uint8Array }
  | { readonly type: 'hole'; readonly sizeBytes: number }

/** Expands the stored content of one sparse file into data and holes. */
export class SparseContent {
  readonly #sizeBytes: number
  readonly #extents: readonly Extent[]
  #extentIndex = 0
  #position = 0

  /** @throws INVALID_ARGUMENT if the map is inconsistent with the sizes */
  constructor(sizeBytes: number, extents: readonly Extent[], storedBytes: number) {
    let end = 0
    let total = 0
    for (const extent of extents) {
      if (extent.offset < end) throw badTar('the map of a sparse file is not in order')
      end = extent.offset + extent.sizeBytes
      total += extent.sizeBytes
    }
    if (end > sizeBytes || total !== storedBytes)
      throw badTar('the map of a sparse file does not match its size')
    this.#sizeBytes = sizeBytes
    this.#extents = extents.filter((extent) => extent.sizeBytes > 0)
  }

  /**
   * Consumes the next stored bytes.
   * @yields the data, with the holes that precede it
   */
  *push(bytes: Uint8Array): Generator<FileSegment, void> {
    let input = bytes
    while (input.length > 0) {
      const extent = this.#extents[this.#extentIndex]
      // Cannot happen, because the constructor compared the sizes.
      if (extent === undefined) return
      yield* this.#yieldHoleUpTo(extent.offset)
      const end = extent.offset + extent.sizeBytes
      const part = input.subarray(0, end - this.#position)
      yield { type: 'data', bytes: part }
      input = input.subarray(part.length)
      this.#position += part.length
      if (this.#position === end) this.#extentIndex += 1
    }
  }

  /**
   * Call this after the last stored byte.
   * @yields the trailing hole, if any
   */
  *end(): Generator<FileSegment, void> {
    yield* this.#yieldHoleUpTo(this.#sizeBytes)
  }

  *#yieldHoleUpTo(offset: number): Generator<FileSegment, void> {
    const sizeBytes = offset - this.#position
    // There is no hole in the middle of an extent.
    if (sizeBytes <= 0) return
    this.#position = offset
    yield { type: 'hole', sizeBytes }
  }
}

/** Maximum number of extents in one file. Only a hostile archive has more. */
const EXTENTS_MAX = 1_000_000
/** Maximum length of a line in a map: the number of decimal digits in a 64-bit number. */
const LINE_DIGITS_MAX = 20

/** Appends extents to a file's list. @throws INVALID_ARGUMENT if there are too many */
export function addExtents(extents: Extent[], additions: readonly Extent[]): void {
  extents.push(...additions)
  if (extents.length > EXTENTS_MAX) throw badTar('a sparse file has too many extents')
}

/** Parses a version 1.0 map block by block. It has one decimal number per line. */
export class SparseMapParser {
  #partialLine = ''
  readonly #numbers: number[] = []

  /** Consumes a block, and returns the map once it is complete. @throws INVALID_ARGUMENT */
  push(block: Uint8Array): readonly Extent[] | undefined {
    const lines = (this.#partialLine + Buffer.from(block).toString('latin1')).split('\n')
    this.#partialLine = lines.pop() ?? ''
    for (const line of lines) {
      this.#numbers.push(parseSparseNumber(line))
      const [count = 0] = this.#numbers
      if (count > EXTENTS_MAX) throw badTar('a sparse file has too many extents')
      if (this.#numbers.length === 1 + 2 * count) return toExtents(this.#numbers.slice(1))
    }
    if (this.#partialLine.length > LINE_DIGITS_MAX) throw malformedMapError()
    return undefined
  }
}

/** Converts alternating offsets and sizes to extents. @throws INVALID_ARGUMENT for an odd count */
export function toExtents(numbers: readonly number[]): readonly Extent[] {
  if (numbers.length % 2 !== 0) throw badTar('the map of a sparse file is truncated')
  return Array.from({ length: numbers.length / 2 }, (_, index) => ({
    offset: numbers[2 * index] ?? 0,
    sizeBytes: numbers[2 * index + 1] ?? 0,
  }))
}

/** @throws INVALID_ARGUMENT */
export function parseSparseNumber(text: string): number {
  const value = Number(text)
  if (/^[0-9]+$/.test(text) && Number.isSafeInteger(value)) return value
  throw malformedMapError()
}

function malformedMapError(): SwarmError {
  return badTar('the map of a sparse file is malformed')
}
