/**
 * Puts layers together by copying them, for places where nothing can be mounted. The copy is the
 * task's own: hard links would let it change the image.
 *
 * A layer is applied in two steps: first what it hides or replaces goes from the target, then its
 * files are copied over. Hidden files are marked as overlayfs marks them, or by the archive's names
 * (`unpack/layer-writer.ts`); the marks are no part of the result. Each parent in the target is a
 * real directory by then, so no symbolic link of an image leads out of it.
 */
import type { Dirent, Stats } from 'node:fs'
import { lstat, readdir, rm } from 'node:fs/promises'
import { SwarmError } from '../../base/errors.ts'
import { runCommand } from '../../host/run-command.ts'
import { systemCode } from '../../base/storage-error.ts'
import type { LayerCopier } from '../ports.ts'
import { abortError } from '../single-flight.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from '../unpack/whiteout-names.ts'

/** Longest copy of one layer, milliseconds: 16 GiB on a slow board. */
const COPY_TIMEOUT_MS = 60 * 60_000

const OPAQUE_ATTRIBUTES = ['trusted.overlay.opaque', 'user.overlay.opaque'] as const

type HasAttribute = (path: Uint8Array, name: string) => boolean

/** The {@link LayerCopier} of this machine's files. */
export const copyLayers: LayerCopier = async (layerDirectories, target, signal) => {
  // Loaded when it is needed: most daemons mount their layers.
  const { hasXattr } = await import('../../host/system-calls.ts')
  for (const layer of layerDirectories) {
    const merge = new LayerMerge({ layer, target, hasXattr, signal })
    await merge.makeRoom('', true)
    await copyTree(layer, target, signal)
    await merge.removeMarks()
  }
}

interface MergeParts {
  readonly layer: string
  readonly target: string
  readonly hasXattr: HasAttribute
  readonly signal: AbortSignal
}

/** Paths are relative to both trees, as bytes in latin1: names need not be UTF-8. */
class LayerMerge {
  readonly #parts: MergeParts
  readonly #marks: string[] = []

  constructor(parts: MergeParts) {
    this.#parts = parts
  }

  /** Removes from the target what this directory of the layer hides or replaces. */
  async makeRoom(directory: string, isInTarget: boolean): Promise<void> {
    const { layer, target, hasXattr, signal } = this.#parts
    signal.throwIfAborted()
    const path = at(layer, directory)
    const entries = await readdir(path, { withFileTypes: true, encoding: 'latin1' })
    const isOpaque =
      entries.some(({ name }) => name === OPAQUE_NAME) ||
      OPAQUE_ATTRIBUTES.some((name) => hasXattr(path, name))
    if (isOpaque && isInTarget) {
      for (const name of await readdir(at(target, directory), { encoding: 'latin1' })) {
        await this.#clear(`${directory}/${name}`)
      }
    }
    for (const entry of entries) await this.#entry(directory, entry, isInTarget && !isOpaque)
  }

  /** Removes the marks that were copied with the layer's files. */
  async removeMarks(): Promise<void> {
    for (const mark of this.#marks) await this.#clear(mark)
  }

  async #entry(directory: string, entry: Dirent, hasBelow: boolean): Promise<void> {
    const { name } = entry
    const path = `${directory}/${name}`
    if (name.startsWith(WHITEOUT_PREFIX)) {
      this.#marks.push(path)
      const hidden = name.slice(WHITEOUT_PREFIX.length)
      if (hasBelow && name !== OPAQUE_NAME) await this.#clear(`${directory}/${hidden}`)
      return
    }
    if (entry.isCharacterDevice() && (await lstat(at(this.#parts.layer, path))).rdev === 0) {
      this.#marks.push(path)
      if (hasBelow) await this.#clear(path)
      return
    }
    const below = hasBelow ? await maybeStat(at(this.#parts.target, path)) : undefined
    const isKept = below?.isDirectory() === entry.isDirectory()
    if (below !== undefined && !isKept) await this.#clear(path)
    if (entry.isDirectory()) await this.makeRoom(path, below !== undefined && isKept)
  }

  #clear(path: string): Promise<void> {
    return rm(at(this.#parts.target, path), { recursive: true, force: true })
  }
}

function at(root: string, path: string): Buffer {
  return Buffer.concat([Buffer.from(root), Buffer.from(path, 'latin1')])
}

async function maybeStat(path: Buffer): Promise<Stats | undefined> {
  try {
    return await lstat(path)
  } catch (error) {
    if (systemCode(error) === 'ENOENT') return undefined
    throw error
  }
}

/** cp(1) keeps owners, times, attributes, holes and hard links, and shares blocks where it can. */
async function copyTree(layer: string, target: string, signal: AbortSignal): Promise<void> {
  const options = ['--archive', '--reflink=auto', '--remove-destination', '--no-target-directory']
  const argv = ['cp', ...options, '--', layer, target]
  const subject = 'copy of an image'
  const { code, stderr } = await runCommand(argv, { signal, timeoutMs: COPY_TIMEOUT_MS }).catch(
    (error: unknown) => {
      throw signal.aborted ? abortError(subject, signal) : error
    },
  )
  if (code === 0) return
  const words = stderr.trim().split('\n')[0] ?? ''
  const isFull = /No space left on device|Disk quota exceeded/.test(stderr)
  throw new SwarmError(isFull ? 'STORAGE_FULL' : 'RUNTIME_FAILED', `${subject}: ${words}`)
}
