/** Gives the loader the files of the machine that creates a bundle, and keeps what it reads. */
import { resolve } from 'node:path'
import type { FileAccess, FileInfo } from '../../../compose/file-access.ts'
import { localFiles } from '../../../compose/local-files.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import { STACK_DIRECTORY, fileName, isDotEnv } from './bundle-paths.ts'
import type { Template } from './template.ts'

export const STDIN_NAME = '(standard input)'

export class RecordingFiles implements FileAccess {
  readonly read = new Map<string, Buffer>()
  readonly mounted: NonNullable<Template['mounted']> = []
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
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
    const info = localFiles.describe(this.realPath(path), options)
    this.mounted.push({ name: fileName(path), ...options, ...(info && { info }) })
    return info
  }

  readText(path: string): string {
    return isDotEnv(path) ? '' : decodeSource(this.readBytes(path), path)
  }

  readBytes(path: string): Buffer {
    const name = fileName(path)
    const bytes =
      this.read.get(name) ?? localFiles.readBytes(name === STDIN_NAME ? '-' : this.realPath(path))
    this.read.set(name, bytes)
    return bytes
  }
}
