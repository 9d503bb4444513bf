/**
 * Reads input of unknown size into memory. Reading stops at the limit, because a file may be huge
 * and a pipe or a device may never end.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { invalidArgument, type SwarmError } from './errors.ts'

/** All public authorities take 250 KB. @limit access Key, password or certificate chain. */
export const CREDENTIAL_BYTES_MAX = 1024 * 1024

/** Reads until the source ends, or has yielded more than `maxBytes`. */
export async function readPast(
  source: AsyncIterable<Uint8Array>,
  maxBytes: number,
): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let sizeBytes = 0
  for await (const chunk of source) {
    chunks.push(chunk)
    sizeBytes += chunk.byteLength
    if (sizeBytes > maxBytes) break
  }
  return Buffer.concat(chunks)
}

/** @throws INVALID_ARGUMENT that names `subject` and the limit, or the source's error */
export async function readAtMost(
  source: AsyncIterable<Uint8Array>,
  maxBytes: number,
  subject: string,
): Promise<Buffer> {
  const bytes = await readPast(source, maxBytes)
  if (bytes.length > maxBytes) throw tooLarge(subject, maxBytes)
  return bytes
}

/** Reads a file, or standard input for `-`. @throws as {@link readAtMost} */
export function readAtMostSync(path: string | Buffer, maxBytes: number): Buffer {
  const file = path === '-' ? 0 : openSync(path, 'r')
  try {
    const buffer = Buffer.allocUnsafe(maxBytes + 1)
    for (let length = 0; length <= maxBytes;) {
      const count = readSync(file, buffer, length, buffer.length - length, null)
      if (count === 0) return Buffer.from(buffer.subarray(0, length))
      length += count
    }
    throw tooLarge(inputName(String(path)), maxBytes)
  } finally {
    if (path !== '-') closeSync(file)
  }
}

export function inputName(path: string): string {
  return path === '-' ? 'standard input' : path
}

function tooLarge(subject: string, maxBytes: number): SwarmError {
  const kibibytes = maxBytes / 1024
  const rounded = kibibytes % 1024 === 0 ? `${kibibytes / 1024} MiB` : `${kibibytes} KiB`
  const size = `${maxBytes} bytes${Number.isInteger(kibibytes) ? ` (${rounded})` : ''}`
  return invalidArgument(`${subject}: the content is larger than ${size}, which is the limit`)
}
