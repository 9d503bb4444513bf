/** The description of one file in a manifest. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { KEY_LENGTH, SEGMENT_BYTES, type Segment } from './segments.ts'

/** The smallest chunks are 4 KiB long. */
const SEGMENT_KEYS_LENGTH_MAX = (SEGMENT_BYTES / 4096) * KEY_LENGTH

const byteString = z.string().regex(/^[^\0\u0100-\uFFFF]*$/)
const id = z.int().min(0).max(0xff_ff_ff_fe)

export const entrySchema = z.object({
  /** `.` for the root, and `./a/b` for a file below it. */
  path: byteString,
  /** A whiteout is the character device 0:0, which a nested container engine creates. */
  type: z.enum(['file', 'directory', 'symlink', 'hardlink', 'fifo', 'whiteout']),
  mode: z.int().min(0).max(0o7777),
  uid: id,
  gid: id,
  modifiedNs: z.string().regex(/^-?\d{1,21}$/),
  sizeBytes: z.int().min(0),
  linkPath: byteString.max(65_536),
  /** Names and base64 values, sorted by name. */
  xattrs: z.array(z.tuple([z.string().regex(/^[^\0]{1,255}$/), z.base64()])),
  segments: z.array(
    z.object({ index: z.int().min(0), keys: z.base64().max(SEGMENT_KEYS_LENGTH_MAX) }),
  ),
})

const METADATA_FIELDS = entrySchema.omit({ xattrs: true, segments: true }).keyof().options

export interface Entry extends Readonly<Omit<z.infer<typeof entrySchema>, 'segments'>> {
  readonly segments: readonly Segment[]
}

export function isSameEntry(a: Entry, b: Entry): boolean {
  return (
    METADATA_FIELDS.every((field) => a[field] === b[field]) &&
    ((a.xattrs.length === 0 && b.xattrs.length === 0) || isDeepStrictEqual(a.xattrs, b.xattrs)) &&
    a.segments.length === b.segments.length &&
    a.segments.every(({ index, keys }, position) => {
      const other = b.segments[position]
      return index === other?.index && keys === other.keys
    })
  )
}
