/** Serves the page and its bundles from the archive that `scripts/dashboard.ts` builds. */
import type { IncomingHttpHeaders } from 'node:http'
import { extname } from 'node:path'
import { gunzipSync } from 'node:zlib'
import type { Reply } from '../../../http/reply.ts'
import { SwarmError, hasErrno } from '../../../base/errors.ts'
import { programBytes } from '../../../host/program-files.ts'

/** Relative to the package root. */
export const ARCHIVE_PATH = './build/dashboard.json'

export const PAGE_NAME = 'index.html'

/** Maps each file name to its content, compressed with gzip and encoded in Base64. */
export type Archive = Readonly<Record<string, string>>

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain; charset=utf-8',
}

/** A name that includes a hash of the content, which can therefore be cached forever. */
const HASHED_NAME = /-\w{8}\.\w+$/

export class Assets {
  readonly #files: ReadonlyMap<string, Uint8Array>
  /** Shared by all replies. Anyone can request a file hundreds of times without reading it. */
  readonly #decompressed = new Map<string, Uint8Array>()

  constructor(archive: Archive) {
    this.#files = new Map(
      Object.entries(archive).map(([name, text]) => [name, Buffer.from(text, 'base64')]),
    )
  }

  /** @throws FAILED_PRECONDITION if the archive has not been built */
  static load(): Assets {
    try {
      return new Assets(JSON.parse(new TextDecoder().decode(programBytes(ARCHIVE_PATH))) as Archive)
    } catch (cause) {
      if (!hasErrno(cause, 'ENOENT')) throw cause
      const message = `dashboard: ${ARCHIVE_PATH} is missing; in a checkout, run "npm run build"`
      throw new SwarmError('FAILED_PRECONDITION', message, { cause })
    }
  }

  /** @throws NOT_FOUND */
  reply(name: string, request: IncomingHttpHeaders): Reply {
    const compressed = this.#files.get(name)
    if (compressed === undefined) {
      throw new SwarmError('NOT_FOUND', 'no such file; if Skein was upgraded, reload the page')
    }
    const acceptsGzip = /\bgzip\b(?!;\s*q=0(?:\.0*)?(?:,|$))/.test(request['accept-encoding'] ?? '')
    const headers = {
      'Content-Type': CONTENT_TYPES[extname(name)] ?? 'application/octet-stream',
      Vary: 'Accept-Encoding',
      ...(acceptsGzip && { 'Content-Encoding': 'gzip' }),
      ...(HASHED_NAME.test(name) && { 'Cache-Control': 'max-age=31536000, immutable' }),
    }
    const body = acceptsGzip ? compressed : this.#decompress(name, compressed)
    return { type: 'buffer', status: 200, headers, body }
  }

  #decompress(name: string, compressed: Uint8Array): Uint8Array {
    const content = this.#decompressed.get(name) ?? gunzipSync(compressed)
    this.#decompressed.set(name, content)
    return content
  }
}
