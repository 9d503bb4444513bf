/**
 * The signer's directory. It holds the keys, and a copy of the repository that pins the root and
 * carries signatures and revocations from one swarm to the next.
 */
import { randomUUID } from 'node:crypto'
import { createReadStream, existsSync } from 'node:fs'
import { mkdir, readdir, rename, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as z from 'zod'
import { readAtMost } from '../../base/bounded-read.ts'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { errorText } from '../../base/errors.ts'
import { decodeSource } from '../../compose/source-text.ts'
import { catalogueJson, catalogueSchema, type Catalogue } from '../../trust/tuf/catalogue.ts'
import { mergeCatalogues } from '../../trust/tuf/catalogue-changes.ts'
import { extendRoots } from '../../trust/tuf/root-chain.ts'
import { configDirectory } from '../client/contexts.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { verifyRepository, verifyRoots, type Repository } from '../../trust/tuf/repository.ts'
import { byName, shellWord } from '../../base/wording.ts'

/** Far larger than any key or metadata file. */
const FILE_BYTES_MAX = 16 * 1024 * 1024

/** This machine's copy of a repository. */
export interface LocalCopy {
  readonly roots: readonly string[]
  /** The highest version that this machine has signed, or 0. */
  readonly version: number
  readonly catalogue: Catalogue
}

const copySchema = z.object({
  roots: z.array(z.string()).min(1),
  version: z.int().nonnegative(),
  catalogue: catalogueSchema,
})

export class TrustDirectory {
  readonly path: string
  /** The newest root, which is public and is what other signers and swarms start from. */
  readonly rootFile: string
  readonly #copyFile: string

  constructor({ environment }: CommandContext, args: Arguments) {
    const chosen = args.text('trust-dir') ?? environment['SKEIN_TRUST_DIR'] ?? ''
    this.path = chosen === '' ? join(configDirectory(environment), 'trust') : chosen
    this.rootFile = join(this.path, 'root.json')
    this.#copyFile = join(this.path, 'repository.json')
  }

  async read(): Promise<LocalCopy | undefined> {
    if (!existsSync(this.#copyFile)) return undefined
    const text = await readText(this.#copyFile)
    try {
      return copySchema.parse(JSON.parse(text))
    } catch {
      throw new CommandError(
        `${this.#copyFile} is damaged; remove it and run: skein trust init --root ${shellWord(this.rootFile)}`,
      )
    }
  }

  /** Returns `copy` together with what is on disk, which another command may have changed. */
  async mergedWith(copy: LocalCopy): Promise<LocalCopy> {
    const saved = (await this.read()) ?? copy
    const roots = extendRoots(saved.roots, copy.roots)
    const version = Math.max(saved.version, copy.version)
    return { roots, version, catalogue: mergeCatalogues(copy.catalogue, saved.catalogue) }
  }

  async save(copy: LocalCopy): Promise<void> {
    const { roots, version, catalogue: merged } = await this.mergedWith(copy)
    const catalogue = catalogueJson(merged)
    await writePrivateFile(this.#copyFile, JSON.stringify({ roots, version, catalogue }))
    await writePrivateFile(this.rootFile, roots.at(-1) ?? '')
  }

  async discard(): Promise<void> {
    await Promise.all([this.#copyFile, this.rootFile].map((path) => rm(path, { force: true })))
  }
}

/** @throws CommandError */
export async function readText(path: string): Promise<string> {
  try {
    const subject = 'it is not a key or metadata file'
    return decodeSource(await readAtMost(createReadStream(path), FILE_BYTES_MAX, subject), path)
  } catch (error) {
    throw new CommandError(`cannot read ${path}: ${errorText(error)}`, { cause: error })
  }
}

/** Writes a file that only its owner can read, even if two commands do so concurrently. */
export async function writePrivateFile(path: string, text: string): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 })
    const temporary = `${path}.${randomUUID()}`
    await writeFileDurably(temporary, Buffer.from(text))
    await rename(temporary, path)
    await syncPath(dirname(path))
  } catch (error) {
    throw new CommandError(`cannot write ${path}: ${errorText(error)}`, { cause: error })
  }
}

export async function readRoot(path: string): Promise<string> {
  const text = await readText(path)
  try {
    verifyRoots([text])
    return JSON.stringify(JSON.parse(text))
  } catch {
    throw new CommandError(`${path} is not a validly signed root.json`)
  }
}

/** Returns an exported repository, verified against its own root. */
export async function readExport(directory: string): Promise<Repository> {
  const read = (name: string): Promise<string> => readText(join(directory, name))
  const timestamp = await read('timestamp.json')
  const names = (await readdir(directory)).filter((name) => /^\d+\.root\.json$/.test(name))
  const roots = await Promise.all(names.toSorted(byName).map(read))
  const snapshot = await read('snapshot.json')
  const targets = await read('targets.json')
  return verifyRepository({ roots, timestamp, snapshot, targets })
}
