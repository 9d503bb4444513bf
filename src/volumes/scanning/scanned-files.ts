/** What a scan remembers about each file, by device and inode, in little memory. */
import { PackedMap, type Codec } from '../../base/packed-map.ts'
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

/** Encodes a file as `stamp|index keys checksum|index keys checksum…`. */
export const FILE_SCAN_CODEC: Codec<FileScan> = {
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
    super(FILE_SCAN_CODEC)
  }

  override set(inode: string, scan: FileScan): void {
    super.set(inode, scan)
    this.jsonBytesMax += JSON_OVERHEAD_BYTES
    for (const { keys } of scan.segments) this.jsonBytesMax += keys.length + JSON_OVERHEAD_BYTES
  }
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
