/**
 * Reads a bundle file. Opening it checks the structure of all parts and reads only the head.
 * Nothing in the file is trustworthy until the caller has verified the head's signature and the
 * sections that the manifest lists.
 */
import { createHash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { at } from '../../../base/assert.ts'
import { isSwarmError, invalidArgument, SwarmError } from '../../../base/errors.ts'
import { digestFromHex } from '../../../image/oci/digest.ts'
import { asFileError, damaged } from './file-errors.ts'
import { HEAD_BYTES_MAX, basePath, bundleId, findParts, partPath } from './part-format.ts'
import type { BundleHead, MemberName, Section } from './part-format.ts'
import { readPart, readSlices, type Part, type Slice } from './part-reader.ts'
import { totalBytes } from '../../../base/numbers.ts'

export class BundleFile {
  /** The path without a part number. */
  readonly name: string
  readonly head: BundleHead
  readonly paths: readonly string[]
  /** The total size of all parts. */
  readonly sizeBytes: number
  readonly #parts: readonly Part[]

  private constructor(name: string, parts: readonly Part[], head: BundleHead) {
    this.name = name
    this.head = head
    this.paths = parts.map(({ path }) => path)
    this.sizeBytes = totalBytes(parts.map(({ label }) => label))
    this.#parts = parts
  }

  /**
   * Opens a bundle by its name, or by the name of any of its parts.
   * @throws NOT_FOUND, INVALID_ARGUMENT, NEWER_FORMAT
   */
  static async open(path: string): Promise<BundleFile> {
    const named = await readNamedPart(path)
    const isSplit = named.label.parts > 1
    const name = isSplit ? basePath(named.path) : named.path
    const parts = isSplit ? await readAllParts(name, named) : [named]
    const head = {
      manifest: await readHeadMember(name, slicesOf(parts, 'manifest')),
      signature: await readHeadMember(name, slicesOf(parts, 'signature')),
    }
    const checksums = parts.map(({ label }) => label.checksum)
    if (bundleId(checksums, head) !== named.label.id || named.label.part > parts.length) {
      throw damaged(name, 'the manifest or its signature is damaged or has been modified')
    }
    return new BundleFile(name, parts, head)
  }

  /**
   * Checks that the content consists of exactly these sections.
   * @throws INVALID_ARGUMENT
   */
  async verify(sections: readonly Section[], onRead?: (bytes: number) => void): Promise<void> {
    let end = 0
    for (const { offset, sizeBytes } of sections) {
      if (offset !== end) throw this.#mismatch()
      end += sizeBytes
    }
    if (end !== totalBytes(slicesOf(this.#parts, 'content'))) throw this.#mismatch()
    for (const section of sections) {
      for await (const bytes of this.read(section)) onRead?.(bytes.length)
    }
  }

  /**
   * Streams a section, and checks its digest after the last byte.
   * @yields its bytes
   * @throws INVALID_ARGUMENT
   */
  async *read({ offset, sizeBytes, digest }: Section): AsyncGenerator<Uint8Array, void> {
    const slices: Slice[] = []
    let start = 0
    for (const slice of slicesOf(this.#parts, 'content')) {
      const from = Math.max(0, offset - start)
      const to = Math.min(slice.sizeBytes, offset + sizeBytes - start)
      if (from < to)
        slices.push({ ...slice, position: slice.position + from, sizeBytes: to - from })
      start += slice.sizeBytes
    }
    const hash = createHash('sha256')
    for await (const bytes of readSlices(slices)) {
      hash.update(bytes)
      yield bytes
    }
    if (digestFromHex(hash.digest('hex')) === digest) return
    throw (await this.#findDamagedPart()) ?? this.#mismatch()
  }

  async #findDamagedPart(): Promise<SwarmError | undefined> {
    for (const part of this.#parts) {
      const hash = createHash('sha256')
      for await (const bytes of readSlices(slicesOf([part], 'content'))) hash.update(bytes)
      if (digestFromHex(hash.digest('hex')) === part.label.checksum) continue
      return damaged(part.path, 'the content is damaged or has been modified')
    }
    return undefined
  }

  #mismatch(): SwarmError {
    return damaged(this.name, 'the content does not match the manifest, so it has been modified')
  }
}

/** Reads the file at `path` or, if there is none, the first part that is named after it. */
async function readNamedPart(path: string): Promise<Part> {
  try {
    return await readPart(path)
  } catch (error) {
    if (!isSwarmError(error, 'NOT_FOUND')) throw error
    const found = await findParts(basePath(path)).catch(() => undefined)
    const first = found?.get(Math.min(...found.keys()))
    if (first === undefined) throw error
    return await readPart(first)
  }
}

async function readAllParts(base: string, named: Part): Promise<readonly Part[]> {
  const count = named.label.parts
  if (base === named.path) {
    const advice = `name it ${partPath(base, named.label.part)} and put the other parts next to it`
    throw invalidArgument(`${base}: this is only part ${named.label.part} of ${count}; ${advice}`)
  }
  const paths = await findParts(base).catch((error: unknown) => {
    throw asFileError(base, 'read', error)
  })
  const numbers = Array.from({ length: count }, (_, index) => index + 1)
  const missing = numbers.filter((part) => !paths.has(part)).map((part) => partPath(base, part))
  if (missing.length > 0) {
    const problem = `${missing.length} of its ${count} parts cannot be found: ${missing.join(', ')}`
    throw new SwarmError('NOT_FOUND', `${base}: ${problem}; put all parts in one directory`)
  }
  const parts: Part[] = []
  for (const number of numbers) parts.push(await readPart(paths.get(number) ?? ''))
  assertOneBundle(parts)
  return parts
}

/** If the parts disagree, blames one that is in the minority. */
function assertOneBundle(parts: readonly Part[]): void {
  const groups = Map.groupBy(parts, ({ label }) => `${label.id} ${label.parts}`)
  const majority = at(
    [...groups.values()].toSorted((a, b) => b.length - a.length),
    0,
  )
  for (const [index, part] of parts.entries()) {
    if (!majority.includes(part)) {
      throw damaged(part.path, `this part belongs to another bundle than ${at(majority, 0).path}`)
    }
    if (part.label.part === index + 1) continue
    const proper = partPath(basePath(part.path), part.label.part)
    const message = `${part.path}: this file is part ${part.label.part}; its name must be ${proper}`
    throw invalidArgument(message)
  }
}

async function readHeadMember(name: string, slices: readonly Slice[]): Promise<Uint8Array> {
  if (totalBytes(slices) <= HEAD_BYTES_MAX) return await buffer(readSlices(slices))
  throw damaged(name, 'the manifest or its signature is too large')
}

function slicesOf(parts: readonly Part[], name: MemberName): readonly Slice[] {
  return parts.flatMap(({ members }) => members.filter((member) => member.name === name))
}
