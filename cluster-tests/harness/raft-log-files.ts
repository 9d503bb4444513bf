/** The files of a stopped daemon's Raft log, for tests that damage them. */
import { closeSync, openSync, readFileSync, readSync, readdirSync, statSync } from 'node:fs'
import { truncateSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { Daemon } from '../../scripts/daemon-process.ts'

/** LevelDB's newest write-ahead log, where the last writes are. */
export function newestLogFile(daemon: Daemon): string {
  const directory = join(daemon.dataDirectory, 'swarm', 'raft', 'level')
  const newest = readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .toSorted()
    .at(-1)
  if (newest === undefined) throw new Error(`${directory}: has no log`)
  return join(directory, newest)
}

/** Takes away what was written since the middle of `text`, as a disk does that lost its cache. */
export function tearIn(path: string, text: string): void {
  const start = readFileSync(path).lastIndexOf(text)
  if (start < 0) throw new Error(`${path}: does not have ${text}`)
  truncateSync(path, start + Math.floor(text.length / 2))
}

/** Inverts `length` bytes at `fraction` of the file's length. */
export function damage(path: string, fraction: number, length = 16): void {
  const file = openSync(path, 'r+')
  try {
    const position = Math.floor((statSync(path).size - length) * fraction)
    const bytes = Buffer.alloc(length)
    readSync(file, bytes, 0, length, position)
    writeSync(
      file,
      bytes.map((byte) => byte ^ 0xff),
      0,
      length,
      position,
    )
  } finally {
    closeSync(file)
  }
}
