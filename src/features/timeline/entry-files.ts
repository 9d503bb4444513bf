/**
 * Two append-only files with one entry per line, each after its CRC-32. When the current file is
 * full, it replaces the previous one. Damage affects only the lines that it touches.
 */
import { mkdir, open, rename, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { crc32 } from 'node:zlib'
import * as z from 'zod'
import { syncPath } from '../../base/durable-file.ts'
import { ignoreErrno } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { tryParseJson } from '../../base/json.ts'
import type { StoredEntry } from './entry.ts'
import { entrySchema } from './methods.ts'

/**
 * Both files together must fit in one mesh message.
 * @limit monitoring Each of the two files that hold a node's timeline.
 */
export const FILE_BYTES_MAX = 512 * 1024

export const FILE_NAMES = { previous: 'previous.log', current: 'current.log' } as const

const CHECKSUM_DIGITS = 8
const NEWLINE = 0x0a

export class EntryFiles {
  readonly #directory: string
  readonly #schema = entrySchema().extend({ boot: z.string(), uptimeMs: z.number() })

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Returns undefined in the place of each damaged line. @throws a system error */
  async read(file: keyof typeof FILE_NAMES): Promise<(StoredEntry | undefined)[]> {
    const text = (await readTextFile(this.#path(file))) ?? ''
    return text.split('\n').flatMap((line) => (line === '' ? [] : [this.#decode(line)]))
  }

  async isFull(): Promise<boolean> {
    const stats = await stat(this.#path('current')).catch(ignoreErrno('ENOENT'))
    return stats !== undefined && stats.size >= FILE_BYTES_MAX
  }

  /** Discards the previous file. The next `append` makes that durable. */
  async rotate(): Promise<void> {
    await rename(this.#path('current'), this.#path('previous'))
  }

  /** Resolves once the entries would survive a power cut. @throws a system error */
  async append(entries: readonly StoredEntry[]): Promise<void> {
    await createDirectory(this.#directory)
    await using file = await open(this.#path('current'), 'a+', 0o600)
    const { size } = await file.stat()
    const isTorn =
      size > 0 && (await file.read(Buffer.alloc(1), 0, 1, size - 1)).buffer[0] !== NEWLINE
    try {
      await file.appendFile((isTorn ? '\n' : '') + entries.map(encode).join(''))
      await file.datasync()
    } catch (error) {
      // The entries will be written again, so half a line must not be reported as a loss.
      await file.truncate(size)
      throw error
    }
    if (size === 0) await syncPath(this.#directory)
  }

  #decode(line: string): StoredEntry | undefined {
    const json = line.slice(CHECKSUM_DIGITS + 1)
    if (!line.startsWith(checksum(json))) return undefined
    return this.#schema.safeParse(tryParseJson(json)).data
  }

  #path(file: keyof typeof FILE_NAMES): string {
    return join(this.#directory, FILE_NAMES[file])
  }
}

/** Durably creates the timeline's directory, unless it exists. */
export async function createDirectory(path: string): Promise<void> {
  const created = await mkdir(path, { recursive: true, mode: 0o700 })
  if (created !== undefined) await syncPath(dirname(path))
}

function encode(entry: StoredEntry): string {
  const json = JSON.stringify(entry)
  return `${checksum(json)} ${json}\n`
}

function checksum(text: string): string {
  return crc32(text).toString(16).padStart(CHECKSUM_DIGITS, '0')
}
