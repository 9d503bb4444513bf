/** Claims disk space for a file without writing to it, with fallocate(2). */
import type { FileHandle } from 'node:fs/promises'
import { promisify } from 'node:util'
import { Lazy } from '../../base/lazy.ts'

type Fallocate = (file: number, mode: number, offset: number, length: number) => Promise<number>

const fallocate = new Lazy(async (): Promise<Fallocate | undefined> => {
  // koffi is not available on every platform.
  const koffi = await import('koffi').catch(() => undefined)
  const call = koffi?.default.load(null).func('int fallocate(int, int, int64_t, int64_t)')
  return call && (promisify(call.async) as Fallocate)
})

/**
 * Extends a file to `bytes` with allocated zeros, so that writing them cannot fail for lack of
 * space. Returns false if the space is not available, or the host does not support this.
 */
export async function preallocate(file: FileHandle, bytes: number): Promise<boolean> {
  const call = await fallocate.get()
  const { size } = await file.stat()
  if (size >= bytes) return true
  return (await call?.(file.fd, 0, size, bytes - size)) === 0
}
