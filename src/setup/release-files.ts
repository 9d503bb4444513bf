/**
 * Reads a release from the user's disk: one executable, or a directory with one for each
 * architecture. The files are never run, and their names do not matter.
 */
import { open, readdir, stat, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, errorText, hasErrno } from '../base/errors.ts'
import { tryParseJson } from '../base/json.ts'
import { isVersion } from '../formats/semver.ts'
import { CARRIES_FIELD } from '../host/carried/manifest.ts'
import { PlainFile } from '../image/chunks/plain-file.ts'
import type { Digest } from '../image/oci/digest.ts'
import type { Architecture } from '../trust/tuf/releases.ts'
import type { ChunkSource } from '../image/chunks/local-chunks.ts'

export interface RolloutRelease {
  readonly version: string
  readonly files: readonly {
    readonly architecture: string
    readonly digest: string
    /** May be omitted if the manager already has the executable. */
    readonly source?: ChunkSource
    /** The earlier executables that have the chunks which `source` lacks. */
    readonly bases?: readonly string[]
  }[]
}

const ELF_MAGIC = '\u007FELF'
const ELF_MACHINE_OFFSET = 18
const ELF_MACHINES: Readonly<Record<number, Architecture>> = { 62: 'x64', 183: 'arm64' }

/** Node stores each asset as a name and a content, and puts a 64-bit length before both. */
const MANIFEST_MARKER = Buffer.from('\f\0\0\0\0\0\0\0package.json', 'latin1')
const LENGTH_BYTES = 8
const MANIFEST_BYTES_MAX = 64 << 10
const SEARCH_BYTES = 4 << 20

const WANTED = 'the one-file executable, such as skein-VERSION-linux-x64'

/** The files that are published next to the executables, by their first bytes. */
const OTHER_FORMATS: readonly (readonly [magic: string, problem: string])[] = [
  ['!<arch>', 'is a Debian package; extract its /usr/bin/skein with dpkg-deb -x, or use'],
  ['\u001F\u008B', 'is a compressed archive, such as the npm package; use'],
  ['#!', 'is a script, as in a checkout or an npm install; use'],
]

type Manifest = Readonly<Record<string, unknown>>

interface ExecutableDescription {
  readonly version: string
  readonly architecture: Architecture
  /** Whether it carries the programs that a node needs. */
  readonly carriesPrograms: boolean
}

export interface ReleaseFile extends ExecutableDescription {
  readonly path: string
  readonly digest: Digest
  readonly sizeBytes: number
  readonly source: PlainFile
}

export interface ReleaseFiles {
  readonly version: string
  /** One file for each architecture. */
  readonly files: readonly ReleaseFile[]
}

/** @throws INVALID_ARGUMENT */
export async function readRelease(path: string): Promise<ReleaseFiles> {
  const isDirectory = (await stat(path).catch(unreadable(path))).isDirectory()
  const found = isDirectory
    ? await findExecutables(path)
    : [{ path, ...(await describeExecutable(path)) }]
  const versions = [...new Set(found.map(({ version }) => version))]
  const [version] = versions
  if (version === undefined) throw invalid(path, `has no release of Skein; it needs ${WANTED}`)
  if (versions.length > 1) {
    throw invalid(path, `has several releases (${versions.join(', ')}); give one of the files`)
  }
  const files = new Map<Architecture, ReleaseFile>()
  for (const executable of found) {
    const source = await PlainFile.open(executable.path).catch(unreadable(executable.path))
    const { digest, sizeBytes } = source
    const other = files.get(executable.architecture)
    if (other !== undefined && other.digest !== digest) {
      const names = `${other.path} and ${executable.path}`
      throw invalid(path, `has two different executables for ${other.architecture}: ${names}`)
    }
    files.set(executable.architecture, { ...executable, digest, sizeBytes, source })
  }
  return { version, files: [...files.values()] }
}

/** @throws INVALID_ARGUMENT unless the file is a one-file executable of Skein */
async function describeExecutable(path: string): Promise<ExecutableDescription> {
  const result = await inspect(path)
  if (typeof result === 'string') throw invalid(path, result)
  return result
}

async function findExecutables(
  directory: string,
): Promise<(ExecutableDescription & { readonly path: string })[]> {
  const found = []
  for (const name of (await readdir(directory).catch(unreadable(directory))).toSorted()) {
    const path = join(directory, name)
    const result = await inspect(path)
    if (typeof result !== 'string') found.push({ path, ...result })
    // Skipping a damaged executable would silently leave out its architecture.
    else if (/^skein-.+-linux-\w+$/.test(name)) throw invalid(path, result)
  }
  return found
}

/** Describes an executable, or says what else the file is. */
async function inspect(path: string): Promise<ExecutableDescription | string> {
  const stats = await stat(path).catch(unreadable(path))
  if (!stats.isFile()) return `is not a regular file; use ${WANTED}`
  await using file = await open(path, 'r').catch(unreadable(path))
  const header = await readAt(file, 0, 64)
  const start = header.toString('latin1')
  if (!start.startsWith(ELF_MAGIC) || header.length < 64) {
    const [, problem] = OTHER_FORMATS.find(([magic]) => start.startsWith(magic)) ?? []
    return `${problem ?? 'is not a Linux executable; use'} ${WANTED}`
  }
  const architecture = ELF_MACHINES[header.readUInt16LE(ELF_MACHINE_OFFSET)]
  if (architecture === undefined) return 'is for an architecture other than x64 and arm64'
  const manifest = await findManifest(file, stats.size)
  const version = manifest?.['version']
  const carriesPrograms = manifest?.[CARRIES_FIELD] === true
  if (version === undefined) return 'is not an executable of Skein, or it is incomplete'
  if (isTruncated(header, stats.size)) return 'is incomplete; copy or download it again'
  return isVersion(version)
    ? { version, architecture, carriesPrograms }
    : 'has an invalid version number'
}

/** The table of sections is the last part of an ELF file. */
function isTruncated(header: Buffer, sizeBytes: number): boolean {
  const tableStart = Number(header.readBigUInt64LE(40))
  return tableStart + header.readUInt16LE(58) * header.readUInt16LE(60) > sizeBytes
}

/** Searches backwards for the embedded package.json, because the assets follow Node's own code. */
async function findManifest(file: FileHandle, sizeBytes: number): Promise<Manifest | undefined> {
  for (let end = sizeBytes; end > 0; end -= SEARCH_BYTES) {
    const start = Math.max(0, end - SEARCH_BYTES)
    const bytes = await readAt(file, start, end - start + MANIFEST_BYTES_MAX)
    for (let at = bytes.indexOf(MANIFEST_MARKER); at >= 0;) {
      const manifest = parseManifest(bytes.subarray(at + MANIFEST_MARKER.length))
      if (manifest !== undefined) return manifest
      at = bytes.indexOf(MANIFEST_MARKER, at + 1)
    }
  }
  return undefined
}

function parseManifest(asset: Buffer): Manifest | undefined {
  if (asset.length < LENGTH_BYTES) return undefined
  const length = Math.min(Number(asset.readBigUInt64LE()), MANIFEST_BYTES_MAX)
  // The same bytes can occur elsewhere, for example in V8's code cache.
  const text = asset.toString('utf8', LENGTH_BYTES, LENGTH_BYTES + length)
  const manifest = Object(tryParseJson(text)) as Manifest
  return manifest['name'] === 'skein' ? manifest : undefined
}

async function readAt(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, position)
  return buffer.subarray(0, bytesRead)
}

function unreadable(path: string): (error: unknown) => never {
  return (error) => {
    const isMissing = hasErrno(error, 'ENOENT')
    throw invalid(path, isMissing ? 'does not exist' : `cannot be read: ${errorText(error)}`)
  }
}

function invalid(path: string, problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${path} ${problem}`)
}
