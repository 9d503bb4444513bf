/** Creates many files of one directory with one job of the addon. */
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import { fileJobs } from './file-jobs.ts'
import type { Directory } from './rooted-files.ts'

const SETS_OWNERS = 1
const SECOND_NS = 1_000_000_000n
/** The size of `struct new_file`, the terminator of the name and the length of the content. */
const FILE_OVERHEAD_BYTES = 6 * 8 + 1 + 4
const XATTR_OVERHEAD_BYTES = 1 + 4

/** A regular file whose content is in memory. The names of its attributes are byte strings. */
export interface SmallFile {
  readonly entry: Omit<TarEntry, 'sparse' | 'xattrs'> & Partial<Pick<TarEntry, 'xattrs'>>
  readonly content: Uint8Array
  /** Takes precedence over the entry's less exact time. */
  readonly modifiedNs?: bigint | undefined
}

export interface NamedFile {
  readonly name: string
  readonly file: SmallFile
}

export interface CreateOptions {
  readonly setsOwners: boolean
  readonly setsXattrs: boolean
}

/**
 * Tries to create files whose names are free, with their content and metadata.
 * @returns the files that were not created, for whatever reason. No part of them is left behind.
 */
export async function createFiles<File extends NamedFile>(
  directory: Directory,
  files: readonly File[],
  { setsOwners, setsXattrs }: CreateOptions,
): Promise<readonly File[]> {
  const jobs = fileJobs(directory)
  if (jobs === undefined) return files
  const request = Buffer.allocUnsafe(files.reduce((sum, file) => sum + encodedBytes(file), 0))
  let offset = 0
  for (const file of files) offset = encodeFile(request, offset, file, setsXattrs)
  const flags = setsOwners ? SETS_OWNERS : 0
  const created = await jobs.createFiles(directory.descriptor, flags, request.subarray(0, offset))
  return files.filter((_file, index) => created[index] !== 1)
}

/** Returns the most that a file adds to a request. */
export function encodedBytes({ name, file: { entry, content } }: NamedFile): number {
  let sizeBytes = FILE_OVERHEAD_BYTES + name.length + content.length
  for (const [key, value] of entry.xattrs ?? [])
    sizeBytes += XATTR_OVERHEAD_BYTES + key.length + value.length
  return sizeBytes
}

/** Returns the offset after the file. */
function encodeFile(
  request: Buffer,
  start: number,
  { name, file }: NamedFile,
  setsXattrs: boolean,
): number {
  const { mode, uid, gid } = file.entry
  const xattrs = setsXattrs ? file.entry.xattrs : undefined
  let offset = start
  for (const number of [mode, uid, gid, ...splitTime(file), xattrs?.size ?? 0])
    offset = request.writeDoubleLE(number, offset)
  offset = encodePair(request, offset, name, file.content)
  for (const [key, value] of xattrs ?? []) offset = encodePair(request, offset, key, value)
  return offset
}

function encodePair(request: Buffer, start: number, name: string, value: Uint8Array): number {
  const nameEnd = request.writeUInt8(0, start + request.write(name, start, 'latin1'))
  const offset = request.writeUInt32LE(value.length, nameEnd)
  request.set(value, offset)
  return offset + value.length
}

/** Returns whole seconds and nanoseconds. Like Node's calls, it keeps a number's microseconds. */
function splitTime({ entry, modifiedNs }: SmallFile): readonly [number, number] {
  if (modifiedNs === undefined) {
    const seconds = Math.floor(entry.modifiedSeconds)
    return [seconds, Math.floor((entry.modifiedSeconds - seconds) * 1e6) * 1000]
  }
  const fraction = ((modifiedNs % SECOND_NS) + SECOND_NS) % SECOND_NS
  return [Number((modifiedNs - fraction) / SECOND_NS), Number(fraction)]
}
