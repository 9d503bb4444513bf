/**
 * A manifest describes a volume at one moment: a line of JSON with its labels, and then one for
 * each file, parents first. Equal volumes have equal manifests, so the chunk exchange transfers
 * only the parts of a manifest that differ from the destination's own.
 *
 * The sender is not trusted. A manifest that {@link decodeManifest} accepts is a proper tree: paths
 * are in the order of a walk and below its own directories, and hard links refer to its own files.
 */
import * as z from 'zod'
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { fromByteString } from '../../host/files/rooted-files.ts'
import { EntryListBuilder, NO_ENTRIES, linesIn, type Block, type EntryList } from './entry-list.ts'
import { entrySchema, type Entry } from './entry.ts'
import { linesOf } from './lines.ts'
import { KEY_LENGTH, chunksOf, segmentLength, type ByteSource } from './segments.ts'

/**
 * Both nodes hold the manifest in memory, so larger volumes are refused.
 * @limit volumes Files and directories in a volume that is copied or backed up on a schedule.
 */
export const ENTRIES_MAX = 600_000
/**
 * @limit volumes List of files and chunks in a copy. It holds about 80 GB of data, and less if
 * there are many files or long paths.
 */
export const MANIFEST_BYTES_MAX = 128 << 20
/** Each level holds a descriptor open. @limit volumes Directory levels in a copied volume. */
export const DEPTH_MAX = 250

export const ROOT_PATH = '.'

const ENTRIES_PER_SLICE = 500
const STEPS_PER_KNOWN_BLOCK = 50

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

/**
 * The result shares the blocks of `known` that it also has, which saves checking their lines.
 * @throws INVALID_ARGUMENT
 */
export async function decodeManifest(
  pieces: Parameters<typeof linesOf>[0],
  known: EntryList = NO_ENTRIES,
): Promise<Manifest> {
  const decoder = new EntryDecoder(known)
  let header: z.infer<typeof headerSchema> | undefined
  let unread: readonly string[] = []
  for await (const lines of linesOf(pieces)) {
    const start = header === undefined ? 1 : 0
    header ??= parseLine(headerSchema, at(lines, 0))
    unread = await decoder.read([...unread, ...lines.slice(start)], { isLast: false })
  }
  await decoder.read(unread, { isLast: true })
  return { labels: header?.labels, entries: await decoder.finish() }
}

class EntryDecoder {
  readonly #slices = new StepSlices(ENTRIES_PER_SLICE)
  readonly #entries = new EntryListBuilder()
  /** The blocks that need no further checks, by their first path. */
  readonly #known: ReadonlyMap<string, Block>
  #hasHardLinks = false

  constructor({ blocks }: EntryList) {
    const plain = blocks.filter(({ hasHardLinks }) => !hasHardLinks)
    this.#known = new Map(plain.map((block) => [block.firstPath, block]))
  }

  /** Returns the last lines if they may be the beginning of a known block. */
  async read(lines: readonly string[], { isLast }: { isLast: boolean }): Promise<string[]> {
    const entries = this.#entries
    for (let next = 0; next < lines.length;) {
      const entry = parseLine(compiledEntrySchema, at(lines, next))
      const block = this.#known.get(entry.path)
      if (block !== undefined && !isLast && next + block.length > lines.length)
        return lines.slice(next)
      const problem = placeProblem(entry, entries) ?? (await contentProblem(entry, this.#slices))
      if (problem !== undefined) throw invalidEntry(entry, problem)
      const start = next
      const isKnown = block && linesIn(block).every((line, index) => line === lines[start + index])
      if (isKnown === true) entries.addBlock(block)
      else entries.add(entry)
      if (entries.length > ENTRIES_MAX) throw invalidManifest('too many files')
      this.#hasHardLinks ||= entry.type === 'hardlink'
      next += isKnown === true ? block.length : 1
      await this.#slices.maybeYield(isKnown === true ? STEPS_PER_KNOWN_BLOCK : 1)
    }
    return []
  }

  async finish(): Promise<EntryList> {
    const entries = this.#entries.finish()
    if (entries.length === 0) throw invalidManifest('it has no root directory')
    const files = new PackedMap<true>()
    for (const entry of this.#hasHardLinks ? entries : []) {
      if (entry.type === 'hardlink' && !files.has(entry.linkPath))
        throw invalidEntry(entry, 'is not a link to a file')
      if (entry.type !== 'directory') files.set(entry.path, true)
      await this.#slices.maybeYield()
    }
    return entries
  }
}

/** Splits the path of any entry but the root. */
export function splitPath(path: string): { readonly parent: string; readonly name: string } {
  const slash = path.lastIndexOf('/')
  return { parent: path.slice(0, Math.max(0, slash)), name: path.slice(slash + 1) }
}

function placeProblem({ path, type }: Entry, earlier: EntryListBuilder): string | undefined {
  if (earlier.length === 0)
    return path === ROOT_PATH && type === 'directory' ? undefined : 'is not the root directory'
  const { parent, name } = splitPath(path)
  const isDeep = path.length > 2 * DEPTH_MAX && parent.split('/').length > DEPTH_MAX
  if (['', '.', '..'].includes(name) || isDeep) return 'is not a valid path'
  return earlier.canContinueWith(path) ? undefined : 'is out of order, or not in a directory'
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

function invalidEntry({ path }: Entry, problem: string): SwarmError {
  return invalidManifest(`${fromByteString(path)} ${problem}`)
}

function invalidManifest(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `the source sent an invalid list of files: ${reason}`)
}
