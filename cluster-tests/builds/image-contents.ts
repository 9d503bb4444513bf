/** Describes a saved image in a form that does not depend on its builder. */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import type { TarEntry } from '../../src/formats/tar/tar-header.ts'
import { TarReader } from '../../src/formats/tar/tar-reader.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from '../../src/formats/tar/whiteout-names.ts'

/** A description of each file by its path, and of each setting by its name. */
export type ImageContents = Readonly<Record<string, string>>

interface Config {
  readonly author?: string
  readonly architecture: string
  readonly config: object
  readonly history?: readonly { readonly empty_layer?: boolean }[]
}

const SHOWN_BYTES_MAX = 500

export function imageContents(archive: Uint8Array): ImageContents {
  const members = readTar(archive)
  const read = (path: string): Buffer => Buffer.concat(members.get(`/${path}`)?.chunks ?? [])
  const [manifest] = JSON.parse(read('manifest.json').toString()) as [
    { Config: string; Layers: string[] | null },
  ]
  const layers = manifest.Layers ?? []
  const files = new Map<string, string>()
  for (const layer of layers) applyLayer(files, read(layer))
  const {
    author,
    architecture,
    config,
    history = [],
  } = JSON.parse(read(manifest.Config).toString()) as Config
  const layersWithoutHistory = layers.length - history.filter((step) => !step.empty_layer).length
  // ArgsEscaped matters only on Windows.
  const all = { ...config, ArgsEscaped: false, author, architecture, layersWithoutHistory }
  const settings = Object.entries(all)
    .map(([name, value]) => [name, JSON.stringify(value || null, sortKeys)] as const)
    .filter(([, text]) => !['null', '{}', '[]'].includes(text))
  return Object.fromEntries([...files, ...settings])
}

function applyLayer(files: Map<string, string>, layer: Uint8Array): void {
  const added = new Map<string, string>()
  const removeBelow = (directory: string): void => {
    for (const path of files.keys()) if (path.startsWith(`${directory}/`)) files.delete(path)
  }
  for (const [path, { entry, chunks }] of readTar(layer)) {
    const { dir, base } = posix.parse(path)
    const replaced = posix.join(dir, base.replace(WHITEOUT_PREFIX, ''))
    if (entry.type !== 'directory') removeBelow(base === OPAQUE_NAME ? dir : replaced)
    if (base.startsWith(WHITEOUT_PREFIX)) files.delete(replaced)
    else if (path !== '/') added.set(path, describe(entry, Buffer.concat(chunks)))
  }
  for (const [path, description] of added) files.set(path, description)
}

function describe({ type, mode, uid, gid, linkPath }: TarEntry, content: Buffer): string {
  const shown =
    content.length > SHOWN_BYTES_MAX ? hash('sha256', content) : content.toString('latin1')
  return `${type} ${mode.toString(8)} ${uid}:${gid} ${linkPath}${shown}`
}

function readTar(bytes: Uint8Array): Map<string, { entry: TarEntry; chunks: Uint8Array[] }> {
  const members: { entry: TarEntry; chunks: Uint8Array[] }[] = []
  for (const event of new TarReader({ maxEntries: Infinity }).push(bytes)) {
    if (event.type === 'entry') members.push({ entry: event.entry, chunks: [] })
    if (event.type === 'data') members.at(-1)?.chunks.push(event.bytes)
  }
  return new Map(members.map((member) => [posix.resolve('/', member.entry.path), member]))
}

function sortKeys(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).toSorted(([a], [b]) => a.localeCompare(b)))
}
