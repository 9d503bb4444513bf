/** Gives the loader the files of the machine that creates a bundle, and keeps what it reads. */
import { join, relative, resolve } from 'node:path'
import type { FileAccess, FileInfo, TextOptions } from '../../../compose/file-access.ts'
import { localFiles } from '../../../compose/local-files.ts'
import { isVersionControl } from '../../../compose/local-mounts.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import { STACK_DIRECTORY, fileName, isDotEnv } from './bundle-paths.ts'
import type { Template } from './template.ts'

export const STDIN_NAME = '(standard input)'

export class RecordingFiles implements FileAccess {
  readonly read = new Map<string, Buffer>()
  readonly #mounted: NonNullable<Template['mounted']> = []
  readonly #links: NonNullable<Template['links']> = []
  /** The version-control data that has been left out. */
  readonly omitted = new Set<string>()
  readonly #directory: string
  readonly #includesVcs: boolean

  constructor(directory: string, { includesVcs = false } = {}) {
    this.#directory = directory
    this.#includesVcs = includesVcs
  }

  realPath(path: string): string {
    return resolve(this.#directory, fileName(path))
  }

  workingDirectory(): string {
    return STACK_DIRECTORY
  }

  kindOf(path: string): ReturnType<FileAccess['kindOf']> {
    return isDotEnv(path) ? 'file' : localFiles.kindOf(this.realPath(path))
  }

  describe(path: string, options: { readonly followsLink: boolean }): FileInfo | undefined {
    const name = fileName(path)
    const found = localFiles.describe(this.realPath(path), options)
    const omitted = found?.names.filter((child) => !this.#includesVcs && isVersionControl(child))
    for (const child of omitted ?? []) this.omitted.add(join(name, child))
    const info = found && { ...found, names: found.names.filter((n) => !omitted?.includes(n)) }
    this.#mounted.push({ name, ...options, ...(info && { info }) })
    if (options.followsLink) this.#recordLinks(name)
    return info
  }

  /** Returns what a site needs in order to walk the mounted folders. */
  mountFields(): Pick<Template, 'mounted' | 'links' | 'owner'> {
    if (this.#mounted.length === 0) return {}
    const owner = localFiles.projectOwner(this.#directory)
    return { mounted: this.#mounted, links: this.#links, owner }
  }

  #recordLinks(name: string): void {
    const { resolveLinks } = localFiles
    const target = relative(resolveLinks(this.#directory), resolveLinks(this.realPath(name))) || '.'
    if (target !== name) this.#links.push({ name, target })
  }

  readText(path: string, options?: TextOptions): string {
    return isDotEnv(path) ? '' : decodeSource(this.readBytes(path), path, options)
  }

  readBytes(path: string): Buffer {
    const name = fileName(path)
    const bytes =
      this.read.get(name) ?? localFiles.readBytes(name === STDIN_NAME ? '-' : this.realPath(path))
    this.read.set(name, bytes)
    return bytes
  }
}
