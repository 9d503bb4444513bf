/**
 * Determines the owner and mode of directories that occur in several layers. Both overlayfs and
 * layer copying take them from the topmost layer. However, an archive may contain files in a
 * directory without having an entry for the directory itself. Such an "implied" directory must keep
 * its attributes from the lower layers, so that `/tmp`, for example, stays world-writable.
 */
import { lstatSync, type Stats } from 'node:fs'
import type { DirectoryAttributes } from '../interfaces.ts'

/** An unpacked layer. */
interface LayerFiles {
  readonly directory: string
  /** Directories that have no entry in the layer's archive, as byte strings. */
  readonly implied: readonly string[]
}

const MODE_MASK = 0o7777

/**
 * Returns the inherited attributes of directories that are implied in their topmost layer. `layers`
 * is ordered lowest first.
 */
export function inheritedAttributes(layers: readonly LayerFiles[]): readonly DirectoryAttributes[] {
  const sets = layers.map(({ implied }) => new Set(implied))
  const paths = new Set(layers.flatMap(({ implied }) => implied))
  return [...paths].flatMap((path) => {
    const isImplied = (index: number): boolean => sets[index]?.has(path) === true
    let found: Stats | undefined
    let index = layers.length - 1
    for (; index >= 0 && found === undefined; index -= 1) {
      const entry = statDirectory(layers[index]?.directory ?? '', path)
      if (entry === 'hidden') return []
      if (entry !== undefined && !isImplied(index)) found = entry
    }
    // Nothing to fix if the topmost layer with this directory has an entry for it.
    if (found === undefined || !sets.slice(index + 2).some((set) => set.has(path))) return []
    return [{ path, uid: found.uid, gid: found.gid, mode: found.mode & MODE_MASK }]
  })
}

/**
 * Stats `path` in a layer. Returns `hidden` if the path or one of its parents exists in that layer
 * but is not a directory.
 */
function statDirectory(directory: string, path: string): Stats | 'hidden' | undefined {
  const parts = path.split('/')
  let stats: Stats | undefined
  for (let depth = 1; depth <= parts.length; depth += 1) {
    const current = Buffer.from(`${directory}/${parts.slice(0, depth).join('/')}`, 'latin1')
    stats = lstatSync(current, { throwIfNoEntry: false })
    if (stats === undefined) return undefined
    if (!stats.isDirectory()) return 'hidden'
  }
  return stats
}
