/**
 * Owner and mode of directories that several layers have. overlayfs, and a copy, show those of the
 * topmost layer. But an archive may have files in a directory without an entry for it: then the
 * directory is as the layers below made it, so that `/tmp` stays everybody's.
 */
import { lstatSync } from 'node:fs'
import type { Stats } from 'node:fs'
import type { DirectoryAttributes } from '../ports.ts'

/** An unpacked layer. */
interface LayerFiles {
  readonly directory: string
  /** Paths without an entry in its archive, as byte strings. */
  readonly implied: readonly string[]
}

const MODE_MASK = 0o7777

/** What the layers, lowest first, say of directories that their topmost layer only implies. */
export function inheritedAttributes(layers: readonly LayerFiles[]): readonly DirectoryAttributes[] {
  const sets = layers.map(({ implied }) => new Set(implied))
  const paths = new Set(layers.flatMap(({ implied }) => implied))
  return [...paths].flatMap((path) => {
    const isAbove = (index: number): boolean => sets[index]?.has(path) === true
    let found: Stats | undefined
    let index = layers.length - 1
    for (; index >= 0 && found === undefined; index -= 1) {
      const entry = entryOf(layers[index]?.directory ?? '', path)
      if (entry === 'hidden') return []
      if (entry !== undefined && !isAbove(index)) found = entry
    }
    // The topmost layer with the directory has an entry for it: nothing is missing.
    if (found === undefined || !sets.slice(index + 2).some((set) => set.has(path))) return []
    return [{ path, uid: found.uid, gid: found.gid, mode: found.mode & MODE_MASK }]
  })
}

/** The directory in a layer; `hidden` when the layer has something else there or above it. */
function entryOf(directory: string, path: string): Stats | 'hidden' | undefined {
  const parts = path.split('/')
  let stats: Stats | undefined
  for (let depth = 1; depth <= parts.length; depth += 1) {
    const place = Buffer.from(`${directory}/${parts.slice(0, depth).join('/')}`, 'latin1')
    stats = lstatSync(place, { throwIfNoEntry: false })
    if (stats === undefined) return undefined
    if (!stats.isDirectory()) return 'hidden'
  }
  return stats
}
