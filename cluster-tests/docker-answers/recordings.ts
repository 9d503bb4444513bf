/**
 * Reads the recorded docker CLI requests and dockerd responses from `recorded.jsonl.gz` (see
 * README.md).
 */
import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'

/** One request and its response. */
export interface Exchange {
  readonly method: string
  /** The API version; undefined if the request did not specify one. */
  readonly version?: string
  readonly path: string
  readonly query?: Readonly<Record<string, unknown>>
  /** A JSON value, or text that is not valid JSON. */
  readonly body?: unknown
  /** The data sent after the connection was upgraded. */
  readonly input?: string
  readonly status: number
  /** Content type. */
  readonly type?: string
  /** A response body is in one of the next four fields: JSON, JSON lines, text or log frames. */
  readonly answer?: unknown
  readonly lines?: readonly unknown[]
  readonly text?: string
  readonly stream?: readonly unknown[]
  /** True if docker polled this endpoint. Only the final response was kept. */
  readonly polled?: boolean
}

/** One docker CLI command, or a curl command for a request that the CLI never sends. */
export interface Recording {
  /** A number that groups recordings by subject, followed by a short description. */
  readonly name: string
  readonly command: string
  readonly exchanges: readonly Exchange[]
}

/** Returns all recordings in the order in which they were made. */
export function readRecordings(): readonly Recording[] {
  const compressed = readFileSync(new URL('recorded.jsonl.gz', import.meta.url))
  const lines = gunzipSync(compressed).toString('utf8').trim().split('\n')
  return lines.map((line) => JSON.parse(line) as Recording)
}
