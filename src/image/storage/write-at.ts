import type { FileHandle } from 'node:fs/promises'

/** Writes all of `bytes` at `position`, retrying after short writes. */
export async function writeAt(
  file: FileHandle,
  bytes: Uint8Array,
  position: number,
): Promise<void> {
  for (let written = 0; written < bytes.length;) {
    const remaining = bytes.length - written
    written += (await file.write(bytes, written, remaining, position + written)).bytesWritten
  }
}
