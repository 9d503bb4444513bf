/** Builds and inspects the files that the dashboard serves. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { ROOT } from '../../scripts/daemon-process.ts'
import {
  ARCHIVE_PATH,
  PAGE_NAME,
  type Archive,
} from '../../src/features/dashboard/server/assets.ts'

export interface BundleFile {
  readonly compressedBytes: number
  readonly text: string
}

/** Returns the files by URL path, after building them if they are out of date. */
export function buildBundle(): ReadonlyMap<string, BundleFile> {
  execFileSync('sh', [join(ROOT, 'scripts/build-dashboard.sh')])
  const archive = JSON.parse(readFileSync(join(ROOT, ARCHIVE_PATH), 'utf8')) as Archive
  return new Map(
    Object.entries(archive).map(([name, encoded]) => {
      const bytes = Buffer.from(encoded, 'base64')
      const file = { compressedBytes: bytes.length, text: gunzipSync(bytes).toString() }
      return [name === PAGE_NAME ? '/' : `/assets/${name}`, file]
    }),
  )
}

/** Recognises xterm.js by the class name of one of its elements. */
export function isTerminal({ text }: BundleFile): boolean {
  return text.includes('xterm-helper-textarea')
}
