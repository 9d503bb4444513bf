/**
 * A manifest describes a volume at one moment: a line of JSON with its labels, and then one for
 * each file, parents first. Equal volumes have equal manifests, so the chunk exchange transfers
 * only the parts of a manifest that differ from the destination's own.
 *
 * The sender is not trusted. A manifest that {@link decodeManifest} accepts is a proper tree: paths
 * are unique and below directories of the same manifest, and hard links refer to its own files.
 */
import { createHash } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { fromByteString } from '../../host/files/rooted-files.ts'
import { KEY_LENGTH, SEGMENT_BYTES, chunksOf, segmentLength, type Segment } from './segments.ts'

/** Both nodes hold the manifest in memory, so larger volumes are refused. */
export const ENTRIES_MAX = 600_000
export const MANIFEST_BYTES_MAX = 128 << 20
/** Each level holds a descriptor open. */
export const DEPTH_MAX = 250

export const ROOT_PATH = '.'

/** Shared by all entries that have no attributes or no segments, to save memory. */
export const NONE: never[] = []

const ENTRIES_PER_TURN = 500
const NEWLINE = 0x0a
/** The smallest chunks are 4 KiB long. */
const SEGMENT_KEYS_LENGTH_MAX = (SEGMENT_BYTES / 4096) * KEY_LENGTH

const byteString = z.string().regex(/^[^\0\u0100-\uFFFF]*$/)
const id = z.int().min(0).max(0xff_ff_ff_fe)

const entrySchema = z.object({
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

const headerSchema = z.object({ labels: z.record(z.string(), z.string()).optional() })

export interface Entry extends Readonly<Omit<z.infer<typeof entrySchema>, 'segments'>> {
  readonly segments: readonly Segment[]
}

export interface Manifest {
  readonly labels?: Readonly<Record<string, string>> | undefined
  readonly entries: readonly Entry[]
}

export async function encodeManifest({ labels, entries }: Manifest): Promise<Buffer> {
  const pieces = await joinLines(`${JSON.stringify({ labels })}\n`, entries, (entry) => {
    const segments = entry.segments.map(({ index, keys }) => ({ index, keys }))
    return JSON.stringify({ ...entry, segments })
  })
  return Buffer.concat(pieces)
}

/** @throws INVALID_ARGUMENT */
export async function decodeManifest(bytes: Buffer): Promise<Manifest> {
  const slices = new StepSlices(ENTRIES_PER_TURN)
  const lines = linesOf(bytes)
  const { labels } = parseLine(headerSchema, lines.next().value ?? '')
  const entries = new Map<string, Entry>()
  for (const line of lines) {
    const entry = parseLine(entrySchema, line)
    const problem = placeProblem(entry, entries) ?? (await contentProblem(entry, slices))
    if (problem !== undefined) throw invalidManifest(`${fromByteString(entry.path)} ${problem}`)
    if (entry.xattrs.length === 0) entry.xattrs = NONE
    if (entries.set(entry.path, entry).size > ENTRIES_MAX) throw invalidManifest('too many files')
    await slices.maybeYield()
  }
  if (entries.size === 0) throw invalidManifest('it has no root directory')
  return { labels, entries: [...entries.values()] }
}

/** Returns a digest of the files' names, owners, modes, sizes and times. */
export async function fingerprintOf(entries: readonly Entry[]): Promise<string> {
  const hash = createHash('sha256')
  for (let start = 0; start < entries.length; start += ENTRIES_PER_TURN) {
    const slice = entries.slice(start, start + ENTRIES_PER_TURN)
    hash.update(slice.map((entry) => JSON.stringify(metadataOf(entry))).join(''))
    await setImmediate()
  }
  return hash.digest('base64')
}

/** Whether two lists describe the same files, with the same content. */
export async function areEqual(a: readonly Entry[], b: readonly Entry[]): Promise<boolean> {
  const slices = new StepSlices(ENTRIES_PER_TURN)
  for (const [index, entry] of a.entries()) {
    const other = b[index]
    if (other === undefined || !isSameEntry(entry, other)) return false
    await slices.maybeYield()
  }
  return a.length === b.length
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

export function totalBytes(entries: readonly Pick<Entry, 'sizeBytes'>[]): number {
  const sum = entries.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0)
  return Math.min(sum, Number.MAX_SAFE_INTEGER)
}

/** Splits the path of any entry but the root. */
export function splitPath(path: string): { readonly parent: string; readonly name: string } {
  const slash = path.lastIndexOf('/')
  return { parent: path.slice(0, Math.max(0, slash)), name: path.slice(slash + 1) }
}

/** @yields each complete line */
export function* linesOf(bytes: Buffer): Generator<string, undefined> {
  for (let start = 0, end = 0; (end = bytes.indexOf(NEWLINE, start)) !== -1; start = end + 1) {
    yield bytes.toString('utf8', start, end)
  }
}

/** Returns `head` and a line for each item, in pieces. */
export async function joinLines<T>(
  head: string,
  items: Iterable<T>,
  lineOf: (item: T) => string,
): Promise<Buffer[]> {
  const pieces = [Buffer.from(head)]
  let [text, count] = ['', 0]
  for (const item of items) {
    text += `${lineOf(item)}\n`
    if (++count % ENTRIES_PER_TURN !== 0) continue
    pieces.push(Buffer.from(text))
    text = ''
    await setImmediate()
  }
  return [...pieces, Buffer.from(text)]
}

/** Stored fingerprints depend on the order of these fields. */
function metadataOf(entry: Entry): Omit<Entry, 'xattrs' | 'segments'> {
  const { path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath } = entry
  return { path, type, mode, uid, gid, modifiedNs, sizeBytes, linkPath }
}

function placeProblem(entry: Entry, earlier: ReadonlyMap<string, Entry>): string | undefined {
  const { path, type, linkPath } = entry
  if (earlier.size === 0) {
    return path === ROOT_PATH && type === 'directory' ? undefined : 'is not the root directory'
  }
  if (earlier.has(path)) return 'is listed twice'
  const { parent, name } = splitPath(path)
  const isDeep = path.length > 2 * DEPTH_MAX && parent.split('/').length > DEPTH_MAX
  if (['', '.', '..'].includes(name) || isDeep) return 'is not a valid path'
  if (earlier.get(parent)?.type !== 'directory') return 'is not in a directory'
  const target = earlier.get(linkPath)?.type ?? 'directory'
  return type === 'hardlink' && target === 'directory' ? 'is not a link to a file' : undefined
}

async function contentProblem(entry: Entry, slices: StepSlices): Promise<string | undefined> {
  if (entry.type !== 'file' && entry.sizeBytes > 0) return 'cannot have content'
  let previous = -1
  for (const { index, keys } of entry.segments) {
    const isWellFormed = index > previous && keys.length % KEY_LENGTH === 0 && !keys.endsWith('=')
    const chunks = isWellFormed ? chunksOf({ keys }) : []
    const last = chunks.at(-1)
    if (
      last === undefined ||
      last.offset + last.sizeBytes !== segmentLength(index, entry.sizeBytes)
    )
      return 'has chunks that do not match its size'
    previous = index
    await slices.maybeYield(chunks.length)
  }
  return undefined
}

function parseLine<T>(schema: z.ZodType<T>, line: string): T {
  try {
    return schema.parse(JSON.parse(line))
  } catch {
    throw invalidManifest('an entry is malformed')
  }
}

function invalidManifest(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `the source sent an invalid list of files: ${reason}`)
}
