/** Helpers for image store tests. */
import { readdirSync } from 'node:fs'
import { systemClock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { ImageStore, type ImageComponents } from '../image-store.ts'
import type { ImagePeers } from '../interfaces.ts'
import { toArray, stream, buildTar } from './image-fixtures.ts'

/** A base layer with two files. */
export const baseLayer = buildTar([
  { path: 'etc/name', content: 'base' },
  { path: 'etc/gone', content: 'gone' },
])
/** A layer that deletes one file of the base layer and adds another. */
export const appLayer = buildTar([
  { path: 'etc/.wh.gone' },
  { path: 'app', content: 'app', mode: 0o755 },
])

/** Opens a store in `directory`. */
export function open(
  directory: string,
  peers?: ImagePeers,
  overrides: Partial<ImageComponents> = {},
): Promise<ImageStore> {
  const components = {
    clock: systemClock,
    log: silentLogger,
    random: systemRandom,
    peers,
    ...overrides,
  }
  return ImageStore.open(components, { directory })
}

/** Loads an archive and returns the output lines. */
export async function load(
  store: ImageStore,
  tar: Uint8Array,
  options: Parameters<ImageStore['load']>[1] = {},
): Promise<string[]> {
  return await toArray(store.load(stream(tar), options))
}

/** Returns the code and message of the error that `work` rejects with. */
export async function rejectionOf(
  work: Promise<unknown>,
): Promise<{ code: string; message: string }> {
  try {
    await work
  } catch (error) {
    if (isSwarmError(error)) return { code: error.code, message: error.message }
    throw error
  }
  return { code: 'none', message: 'no error' }
}

/** Lists the blobs, layers and staged files in a store's directory. */
export function listStoreFiles(directory: string): string[] {
  const files = (path: string): string[] =>
    readdirSync(`${directory}/${path}`).map((name) => `${path}/${name}`)
  return [...files('blobs/sha256'), ...files('layers'), ...files('ingest')].toSorted()
}
