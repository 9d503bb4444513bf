/**
 * A manifest describes a volume at one moment: a line of JSON with its labels, and then one for
 * each file, parents first. Equal volumes have equal manifests, so the chunk exchange transfers
 * only the parts of a manifest that differ from the destination's own.
 *
 * The sender is not trusted. A manifest that {@link decodeManifest} accepts is a proper tree: paths
 * are unique and below directories of the same manifest, and hard links refer to its own files.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { fromByteString } from '../../host/files/rooted-files.ts'
import { EntryListBuilder, type EntryList } from './entry-list.ts'
import { entrySchema, type Entry } from './entry.ts'
import { linesOf } from './lines.ts'
import { KEY_LENGTH, chunksOf, segmentLength, type ByteSource } from './segments.ts'

/** Both nodes hold the manifest in memory, so larger volumes are refused. */
export const ENTRIES_MAX = 600_000
export const MANIFEST_BYTES_MAX = 128 << 20
/** Each level holds a descriptor open. */
export const DEPTH_MAX = 250

export const ROOT_PATH = '.'

const ENTRIES_PER_SLICE = 500

const compiledEntrySchema = z.compile(entrySchema)
const headerSchema = z.object({ labels: z.record(z.string(), z.string()).optional() })

export interface Manifest {
  readonly labels?: Readonly<Record<string, string>> | undefined
  readonly entries: EntryList
}

export function encodeManifest({ labels, entries }: Manifest): ByteSource {
  const head = Buffer.from(`${JSON.stringify({ labels })}\n`)
  return {
    length: head.length + entries.textBytes,
    subarray(start, end) {
      const rest = entries.text(start - head.length, end - head.length)
      return start < head.length ? Buffer.concat([head.subarray(start, end), rest]) : rest
    },
  }
}

/** @throws INVALID_ARGUMENT */
export async function decodeManifest(pieces: Parameters<typeof linesOf>[0]): Promise<Manifest> {
  const slices = new StepSlices(ENTRIES_PER_SLICE)
  const entries = new EntryListBuilder()
  /** The type of each path so far. */
  const types = new PackedMap<Entry['type']>()
  let header: z.infer<typeof headerSchema> | undefined
  const add = async (entry: Entry): Promise<void> => {
    const problem = placeProblem(entry, types) ?? (await contentProblem(entry, slices))
    if (problem !== undefined) throw invalidManifest(`${fromByteString(entry.path)} ${problem}`)
    if (entries.length === ENTRIES_MAX) throw invalidManifest('too many files')
    types.set(entry.path, entry.type)
    entries.add(entry)
    await slices.maybeYield()
  }
  for await (const lines of linesOf(pieces)) {
    for (const line of lines) {
      if (header === undefined) header = parseLine(headerSchema, line)
      else await add(parseLine(compiledEntrySchema, line))
    }
  }
  if (entries.length === 0) throw invalidManifest('it has no root directory')
  return { labels: header?.labels, entries: entries.finish() }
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

function placeProblem(entry: Entry, earlier: PackedMap<Entry['type']>): string | undefined {
  const { path, type, linkPath } = entry
  if (earlier.size === 0) {
    return path === ROOT_PATH && type === 'directory' ? undefined : 'is not the root directory'
  }
  if (earlier.has(path)) return 'is listed twice'
  const { parent, name } = splitPath(path)
  const isDeep = path.length > 2 * DEPTH_MAX && parent.split('/').length > DEPTH_MAX
  if (['', '.', '..'].includes(name) || isDeep) return 'is not a valid path'
  if (earlier.get(parent) !== 'directory') return 'is not in a directory'
  const isBadLink = type === 'hardlink' && (earlier.get(linkPath) ?? 'directory') === 'directory'
  return isBadLink ? 'is not a link to a file' : undefined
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
