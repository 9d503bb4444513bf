/** Reads a node's CDI spec files. Callers poll, so a file is parsed only when it has changed. */
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText, hasErrno } from '../../base/errors.ts'
import { listDirectory } from '../../base/json-file.ts'
import { Catalogue } from './catalogue.ts'
import { parseSpecFile, type CdiDevice } from './spec-file.ts'

/**
 * A spec for eight GPUs has less than 100 KiB.
 * @limit nodes CDI spec file. A larger one counts as damaged.
 */
const FILE_BYTES_MAX = 1024 * 1024

interface ParsedFile {
  readonly text?: string
  readonly devices: readonly CdiDevice[] | string
}

export class SpecDirectories {
  readonly #directories: readonly string[]
  #parsed: ReadonlyMap<string, ParsedFile> = new Map()

  /** A device in a later directory replaces one of the same name in an earlier directory. */
  constructor(directories: readonly string[]) {
    this.#directories = directories
  }

  async read(): Promise<Catalogue> {
    const parsed = new Map<string, ParsedFile>()
    const devices = new Map<string, readonly CdiDevice[]>()
    const problems: string[] = []
    for (const directory of this.#directories) {
      const names = await listDirectory(directory).catch((error: unknown) => {
        problems.push(`cannot read the CDI specs in ${directory}: ${errorText(error)}`)
        return []
      })
      const found: CdiDevice[] = []
      for (const name of names.filter((item) => /\.(?:json|yaml)$/.test(item)).toSorted()) {
        const path = join(directory, name)
        const file = await this.#readFile(path)
        parsed.set(path, file)
        if (typeof file.devices !== 'string') found.push(...file.devices)
        else problems.push(`cannot read the CDI spec ${path}: ${file.devices}`)
      }
      for (const entry of Map.groupBy(found, ({ name }) => name)) devices.set(...entry)
    }
    this.#parsed = parsed
    return new Catalogue({ directories: this.#directories, devices, problems })
  }

  async #readFile(path: string): Promise<ParsedFile> {
    try {
      const stats = await stat(path)
      if (!stats.isFile()) return { devices: 'it is not a regular file' }
      if (stats.size > FILE_BYTES_MAX) return { devices: `it has over ${FILE_BYTES_MAX} bytes` }
      const text = await readFile(path, 'utf8')
      const known = this.#parsed.get(path)
      return known?.text === text ? known : { text, devices: parseSpecFile(path, text) }
    } catch (error) {
      return { devices: hasErrno(error, 'ENOENT') ? [] : errorText(error) }
    }
  }
}
