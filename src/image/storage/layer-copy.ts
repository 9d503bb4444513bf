/**
 * Merges layers by copying them, for hosts where mounting is not possible. Each task gets its own
 * copy, because hard links would let it modify the image.
 *
 * A layer is applied in two steps: first the files that it hides or replaces are removed from the
 * target, then its own files are copied. Whiteouts are either in overlayfs format or `.wh.` files
 * as in the archive (`unpack/layer-writer.ts`), and are not part of the result. After the first
 * step every parent in the target is a real directory, so a symlink in the image cannot escape the
 * target.
 */
import type { Dirent, Stats } from 'node:fs'
import { lstat, readdir } from 'node:fs/promises'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { runCommand } from '../../host/run-command.ts'
import type { LayerCopier } from '../interfaces.ts'
import { abortError } from '../single-flight.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from '../../formats/tar/whiteout-names.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Timeout for copying one layer, enough for 16 GiB on a slow single-board computer. */
const COPY_TIMEOUT_MS = 60 * 60_000

const OPAQUE_ATTRIBUTES = ['trusted.overlay.opaque', 'user.overlay.opaque'] as const

type HasAttribute = (path: Uint8Array, name: string) => boolean

/** The {@link LayerCopier} for the local filesystem. */
export const copyLayers: LayerCopier = async (layerDirectories, target, signal) => {
  // Loaded lazily, since most daemons mount their layers.
  const { hasXattr } = await import('../../host/system-calls.ts')
  for (const layer of layerDirectories) {
    const merge = new LayerMerge({ layer, target, hasXattr, signal })
    await merge.removeShadowed('', true)
    await copyTree(layer, target, signal)
    await merge.removeWhiteouts()
  }
}

interface MergeContext {
  readonly layer: string
  readonly target: string
  readonly hasXattr: HasAttribute
  readonly signal: AbortSignal
}

/**
 * Merges one layer into the target. Paths are relative to the roots of both trees. They are latin1
 * byte strings, since file names need not be UTF-8.
 */
class LayerMerge {
  readonly #context: MergeContext
  readonly #whiteouts: string[] = []

  constructor(context: MergeContext) {
    this.#context = context
  }

  /** Removes the entries of the target that this directory of the layer hides or replaces. */
  async removeShadowed(directory: string, isInTarget: boolean): Promise<void> {
    const { layer, target, hasXattr, signal } = this.#context
    signal.throwIfAborted()
    const path = joinPath(layer, directory)
    const entries = await readdir(path, { withFileTypes: true, encoding: 'latin1' })
    const isOpaque =
      entries.some(({ name }) => name === OPAQUE_NAME) ||
      OPAQUE_ATTRIBUTES.some((name) => hasXattr(path, name))
    if (isOpaque && isInTarget) {
      for (const name of await readdir(joinPath(target, directory), { encoding: 'latin1' })) {
        await this.#remove(`${directory}/${name}`)
      }
    }
    for (const entry of entries) await this.#mergeEntry(directory, entry, isInTarget && !isOpaque)
  }

  /** Removes the whiteouts that were copied with the layer's files. */
  async removeWhiteouts(): Promise<void> {
    for (const whiteout of this.#whiteouts) await this.#remove(whiteout)
  }

  async #mergeEntry(directory: string, entry: Dirent, hasLower: boolean): Promise<void> {
    const { name } = entry
    const path = `${directory}/${name}`
    if (name.startsWith(WHITEOUT_PREFIX)) {
      this.#whiteouts.push(path)
      const hidden = name.slice(WHITEOUT_PREFIX.length)
      if (hasLower && name !== OPAQUE_NAME) await this.#remove(`${directory}/${hidden}`)
      return
    }
    if (
      entry.isCharacterDevice() &&
      (await lstat(joinPath(this.#context.layer, path))).rdev === 0
    ) {
      this.#whiteouts.push(path)
      if (hasLower) await this.#remove(path)
      return
    }
    const lower = hasLower ? await lstatIfExists(joinPath(this.#context.target, path)) : undefined
    const isKept = lower?.isDirectory() === entry.isDirectory()
    if (lower !== undefined && !isKept) await this.#remove(path)
    if (entry.isDirectory()) await this.removeShadowed(path, lower !== undefined && isKept)
  }

  #remove(path: string): Promise<void> {
    return removeTree(joinPath(this.#context.target, path))
  }
}

function joinPath(root: string, path: string): Buffer {
  return Buffer.concat([Buffer.from(root), Buffer.from(path, 'latin1')])
}

async function lstatIfExists(path: Buffer): Promise<Stats | undefined> {
  return await lstat(path).catch(ignoreErrno('ENOENT'))
}

/**
 * Copies a layer with cp(1), which preserves owners, times, attributes, holes and hard links, and
 * shares blocks where possible.
 */
async function copyTree(layer: string, target: string, signal: AbortSignal): Promise<void> {
  const options = ['--archive', '--reflink=auto', '--remove-destination', '--no-target-directory']
  const argv = ['cp', ...options, '--', layer, target]
  const subject = 'image copy'
  const { code, stderr } = await runCommand(argv, { signal, timeoutMs: COPY_TIMEOUT_MS }).catch(
    (error: unknown) => {
      throw signal.aborted ? abortError(subject, signal) : error
    },
  )
  if (code === 0) return
  const firstLine = stderr.trim().split('\n')[0] ?? ''
  const isFull = /No space left on device|Disk quota exceeded/.test(stderr)
  throw new SwarmError(isFull ? 'STORAGE_FULL' : 'RUNTIME_FAILED', `${subject}: ${firstLine}`)
}
