/** What a scan remembers about each file, by device and inode, in little memory. */
import { PackedMap, type Codec } from '../../base/packed-map.ts'
import { compress, textOf, type Block, type StoredText } from './entry-list.ts'
import type { Segment } from './segments.ts'

/** The most that JSON needs for a file without its segments, or a segment without its keys. */
const JSON_OVERHEAD_BYTES = 128

export interface ScannedSegment extends Segment {
  readonly checksum?: string
}

export interface FileScan {
  /** Undefined if the file could change without getting a new stamp. */
  readonly stamp?: string
  readonly segments: readonly ScannedSegment[]
}

export type ScannedFile = readonly [inode: string, scan: FileScan]

/** The result of scanning one section of a tree, compressed. */
export interface Pack {
  readonly id: string
  /** Its part of the manifest. */
  readonly blocks: readonly Block[]
  readonly files: StoredText
}

/** Encodes a file as `stamp|index keys checksum|index keys checksum…`. */
const CODEC: Codec<FileScan> = {
  encode({ stamp = '', segments }) {
    const parts = segments.map(({ index, keys, checksum = '' }) => `|${index} ${keys} ${checksum}`)
    return stamp + parts.join('')
  },
  decode(text) {
    const [stamp = '', ...parts] = text.split('|')
    const segments = parts.map((part) => decodeSegment(part))
    return stamp === '' ? { segments } : { stamp, segments }
  },
}

export class ScannedFiles extends PackedMap<FileScan> {
  /** An upper limit for the size of all entries as JSON. */
  jsonBytesMax = 0

  constructor() {
    super(CODEC)
  }

  override set(inode: string, scan: FileScan): void {
    super.set(inode, scan)
    this.jsonBytesMax += JSON_OVERHEAD_BYTES
    for (const { keys } of scan.segments) this.jsonBytesMax += keys.length + JSON_OVERHEAD_BYTES
  }
}

export function pack(id: string, blocks: readonly Block[], files: readonly ScannedFile[]): Pack {
  const lines = files.map(([inode, scan]) => `${inode}=${CODEC.encode(scan)}\n`)
  return {
    id,
    blocks: blocks.map(({ entries, ...block }) =>
      entries === undefined ? block : { ...block, ...compress(block.stored) },
    ),
    files: compress(Buffer.from(lines.join(''), 'latin1')),
  }
}

export function unpack({ files }: Pack): readonly ScannedFile[] {
  const lines = textOf(files).toString('latin1').split('\n').slice(0, -1)
  return lines.map((line) => {
    const end = line.indexOf('=')
    return [line.slice(0, end), CODEC.decode(line.slice(end + 1))]
  })
}

export function isSameScan({ stamp, segments }: FileScan, other: FileScan | undefined): boolean {
  if (other?.segments.length !== segments.length || other.stamp !== stamp) return false
  return segments.every(({ index, keys, checksum }, position) => {
    const segment = other.segments[position]
    return segment?.index === index && segment.keys === keys && segment.checksum === checksum
  })
}

function decodeSegment(text: string): ScannedSegment {
  const [number, keys = '', checksum = ''] = text.split(' ')
  const index = Number(number)
  return checksum === '' ? { index, keys } : { index, keys, checksum }
}
