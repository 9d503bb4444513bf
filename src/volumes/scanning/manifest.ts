/**
 * A manifest describes a volume at one moment: a line of JSON with its labels, and then one for
 * each file, parents first. Equal volumes have equal manifests, so the chunk exchange transfers
 * only the parts of a manifest that differ from the destination's own.
 *
 * The sender is not trusted. A manifest that {@link decodeManifest} accepts is a proper tree: paths
 * are unique and below directories of the same manifest, and hard links refer to its own files.
 */
import { createHash } from 'node:crypto'
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { fromByteString } from '../../host/files/rooted-files.ts'
import { KEY_LENGTH, SEGMENT_BYTES, chunksOf, segmentLength, type Segment } from './segments.ts'

/** Both nodes hold the manifest in memory, so larger volumes are refused. */
export const ENTRIES_MAX = 500_000
export const MANIFEST_BYTES_MAX = 128 << 20
/** Each level holds a descriptor open. */
export const DEPTH_MAX = 250

export const ROOT_PATH = '.'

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

const headerSchema = z.object({ labels: z.record(z.string(), z.string()).optional() })

export interface Entry extends Readonly<Omit<z.infer<typeof entrySchema>, 'segments'>> {
  readonly segments: readonly Segment[]
}

export interface Manifest {
  readonly labels?: Readonly<Record<string, string>> | undefined
  readonly entries: readonly Entry[]
}

export async function encodeManifest({ labels, entries }: Manifest): Promise<Buffer> {
  const slices = new StepSlices(ENTRIES_PER_TURN)
  const lines = [Buffer.from(`${JSON.stringify({ labels })}\n`)]
  for (const entry of entries) {
    const segments = entry.segments.map(({ index, keys }) => ({ index, keys }))
    lines.push(Buffer.from(`${JSON.stringify({ ...entry, segments })}\n`))
    await slices.maybeYield()
  }
  return Buffer.concat(lines)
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
    if (entries.set(entry.path, entry).size > ENTRIES_MAX) throw invalidManifest('too many files')
    await slices.maybeYield()
  }
  if (entries.size === 0) throw invalidManifest('it has no root directory')
  return { labels, entries: [...entries.values()] }
}

/** Returns a digest of the files' names, owners, modes, sizes and times. */
export async function fingerprintOf(entries: readonly Entry[]): Promise<string> {
  const slices = new StepSlices(ENTRIES_PER_TURN)
  const hash = createHash('sha256')
  for (const entry of entries) {
    hash.update(JSON.stringify({ ...entry, xattrs: undefined, segments: undefined }))
    await slices.maybeYield()
  }
  return hash.digest('base64')
}

export function totalBytes(entries: readonly Entry[]): number {
  const sum = entries.reduce((bytes, { sizeBytes }) => bytes + sizeBytes, 0)
  return Math.min(sum, Number.MAX_SAFE_INTEGER)
}

/** @yields each complete line */
export function* linesOf(bytes: Buffer): Generator<string, undefined> {
  for (let start = 0, end = 0; (end = bytes.indexOf(NEWLINE, start)) !== -1; start = end + 1) {
    yield bytes.toString('utf8', start, end)
  }
}

function placeProblem(entry: Entry, earlier: ReadonlyMap<string, Entry>): string | undefined {
  const { path, type, linkPath } = entry
  if (earlier.size === 0) {
    return path === ROOT_PATH && type === 'directory' ? undefined : 'is not the root directory'
  }
  if (earlier.has(path)) return 'is listed twice'
  const names = path.split('/')
  const name = names.pop() ?? ''
  if (['', '.', '..'].includes(name) || names.length > DEPTH_MAX) return 'is not a valid path'
  if (earlier.get(names.join('/'))?.type !== 'directory') return 'is not in a directory'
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
