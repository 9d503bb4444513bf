/** Access to a stopped daemon's Raft log files, for tests that corrupt them. */
import { closeSync, openSync, readFileSync, readSync, readdirSync } from 'node:fs'
import { truncateSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { Daemon } from '../../scripts/daemon-process.ts'

/** Returns LevelDB's newest write-ahead log, which holds the latest writes. */
export function newestLogFile(daemon: Daemon): string {
  const directory = join(daemon.dataDirectory, 'swarm', 'raft', 'level')
  const newest = readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .toSorted()
    .at(-1)
  if (newest === undefined) throw new Error(`${directory}: no log file found`)
  return join(directory, newest)
}

/** Truncates the file in the middle of `text`, as if the disk had lost its write cache. */
export function truncateWithin(path: string, text: string): void {
  const start = readFileSync(path).lastIndexOf(text)
  if (start < 0) throw new Error(`${path} does not contain ${text}`)
  truncateSync(path, start + Math.floor(text.length / 2))
}

/** Returns the length of the records, without the zeros that the daemon reserves after them. */
function usedBytes(path: string): number {
  return readFileSync(path).findLastIndex((byte) => byte !== 0) + 1
}

/** Writes `bytes` where the next record would go. */
export function appendRecord(path: string, bytes: Uint8Array): void {
  const file = openSync(path, 'r+')
  try {
    writeSync(file, bytes, 0, bytes.length, usedBytes(path))
  } finally {
    closeSync(file)
  }
}

/** Inverts `length` bytes at `fraction` of the records' length. */
export function corruptBytes(path: string, fraction: number, length = 16): void {
  const file = openSync(path, 'r+')
  try {
    const position = Math.floor((usedBytes(path) - length) * fraction)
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
