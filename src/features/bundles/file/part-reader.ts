/** Reads and checks the structure of one part of a bundle, without reading its content. */
import { open, stat, type FileHandle } from 'node:fs/promises'
import * as z from 'zod'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { BLOCK_BYTES } from '../../../formats/tar/tar-header.ts'
import { tarEnd, tarHeader, tarPadding } from '../../../formats/tar/tar-writer.ts'
import { asFileError, damaged } from './file-errors.ts'
import {
  FILE_VERSION,
  LABEL_BYTES,
  LABEL_NAME,
  MEMBER_NAMES,
  encodeLabel,
  labelSchema,
} from './part-format.ts'
import type { Label, MemberName } from './part-format.ts'
import { tryParseJson } from '../../../base/json.ts'

/** Enough for a part of a terabyte. */
const MEMBERS_MAX = 256
const READ_BYTES = 1 << 20
/** The position of the octal size field in a tar header. */
const SIZE_FIELD = [124, 135] as const

/** A range of a file. */
export interface Slice {
  readonly path: string
  readonly position: number
  readonly sizeBytes: number
}

export interface Part {
  readonly path: string
  readonly label: Label
  readonly members: readonly (Slice & { readonly name: MemberName })[]
}

/** @throws INVALID_ARGUMENT, NEWER_FORMAT, NOT_FOUND */
export async function readPart(path: string): Promise<Part> {
  try {
    // Opening a FIFO would block.
    const stats = await stat(path)
    if (!stats.isFile()) throw notBundle(path, 'it is not a regular file')
    await using file = await open(path)
    const label = decodeLabel(path, await readAt(file, 0, LABEL_BYTES))
    if (stats.size < label.sizeBytes) {
      throw damaged(path, `the file is truncated: it has ${stats.size} of ${label.sizeBytes} bytes`)
    }
    if (stats.size > label.sizeBytes) throw damaged(path, 'the file has extra bytes at its end')
    return { path, label, members: await readMembers(file, path, label.sizeBytes) }
  } catch (error) {
    throw asFileError(path, 'read', error)
  }
}

/** Whether the file is an intact part of any bundle. */
export async function isBundlePart(path: string): Promise<boolean> {
  try {
    await readPart(path)
    return true
  } catch (error) {
    if (isSwarmError(error)) return false
    throw error
  }
}

/** @yields the bytes of `slices`, in order */
export async function* readSlices(slices: readonly Slice[]): AsyncGenerator<Uint8Array, void> {
  for (const { path, position, sizeBytes } of slices) {
    try {
      await using file = await open(path)
      for (let done = 0; done < sizeBytes;) {
        const bytes = await readAt(file, position + done, Math.min(READ_BYTES, sizeBytes - done))
        if (bytes.length === 0) throw damaged(path, 'the file was truncated while it was read')
        done += bytes.length
        yield bytes
      }
    } catch (error) {
      throw asFileError(path, 'read', error)
    }
  }
}

function decodeLabel(path: string, bytes: Buffer): Label {
  if (bytes.length === 0) throw notBundle(path, 'the file is empty')
  if (!`${LABEL_NAME}\0`.startsWith(bytes.toString('latin1', 0, LABEL_NAME.length + 1))) {
    throw notBundle(path, 'bundles are written by `skein bundle create`')
  }
  if (bytes.length < LABEL_BYTES) throw damaged(path, 'the file is truncated')
  const value = tryParseJson(bytes.toString('utf8', BLOCK_BYTES))
  const version = z.object({ version: z.int() }).safeParse(value).data?.version ?? 0
  if (version > FILE_VERSION) {
    const problem = `this release of Skein cannot read version ${version} of the bundle format`
    throw new SwarmError('NEWER_FORMAT', `${path}: ${problem}; upgrade Skein first`)
  }
  const label = labelSchema.safeParse(value).data
  if (label !== undefined && bytes.equals(encodeLabel(label))) return label
  throw damaged(path, 'the start of the file is damaged')
}

async function readMembers(
  file: FileHandle,
  path: string,
  fileBytes: number,
): Promise<Part['members']> {
  const members: Part['members'][number][] = []
  const end = fileBytes - tarEnd().length
  const assertBytes = async (position: number, expected: Uint8Array): Promise<void> => {
    if (!(await readAt(file, position, expected.length)).equals(expected)) throw broken(position)
  }
  const broken = (position: number): SwarmError =>
    damaged(path, `the file is damaged near byte ${position}`)
  let position = LABEL_BYTES
  while (position < end) {
    const header = await readAt(file, position, BLOCK_BYTES)
    const sizeBytes = Number.parseInt(header.toString('latin1', ...SIZE_FIELD), 8)
    const name = MEMBER_NAMES.find((known) => header.equals(tarHeader({ path: known, sizeBytes })))
    if (name === undefined || !(sizeBytes > 0) || members.length === MEMBERS_MAX) {
      throw broken(position)
    }
    position += BLOCK_BYTES
    members.push({ name, path, position, sizeBytes })
    const padding = tarPadding(sizeBytes)
    await assertBytes(position + sizeBytes, padding)
    position += sizeBytes + padding.length
  }
  if (position !== end) throw broken(position)
  await assertBytes(end, tarEnd())
  return members
}

/** Returns fewer than `length` bytes only at the end of the file. */
async function readAt(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafe(length)
  let filled = 0
  while (filled < length) {
    const { bytesRead } = await file.read(bytes, filled, length - filled, position + filled)
    if (bytesRead === 0) break
    filled += bytesRead
  }
  return bytes.subarray(0, filled)
}

function notBundle(path: string, reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${path}: not a Skein bundle; ${reason}`)
}
