/** Finds the local edits to data folders whose volumes exist, and sends them on request. */
import { createHash } from 'node:crypto'
import { join, relative, resolve } from 'node:path'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { CommandError } from '../../base/command-error.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { nameList, shellWord } from '../../base/wording.ts'
import { ApiError } from '../../client/connection.ts'
import type { FileAccess } from '../../compose/file-access.ts'
import { isVersionControl, type LocalFile } from '../../compose/local-mounts.ts'
import type { EditResult, FileEdit } from '../../store/specs/local-volume.ts'
import type { DeployContext } from '../deploy-context.ts'
import { RecordingClient } from '../recording-client.ts'
import { NOTHING_DEPLOYED } from '../validation.ts'
import { byteString, filesOf } from './archives.ts'
import { localPathBelow } from './local-sources.ts'
import type { DataFolder } from './stack-draft.ts'

/**
 * In Base64, such a file still fits into a request.
 * @limit deployments File for `deploy --send`.
 */
const FILE_BYTES_MAX = 2 * 1024 * 1024
/** The files in one request. Outside the paths of `--send`, only the newest batch is compared. */
const BATCH_FILES = 200
/** Without `--send`, the search ends after this many entries, so that it stays quick. */
const SEARCHED_MAX = 20_000

export interface EditOptions {
  /** The values of `--send`. */
  readonly paths: readonly string[]
  /** The user's command, without that flag. */
  readonly command: string
}

interface Edit {
  readonly folder: DataFolder
  readonly location: ListedVolumeJson
  readonly file: LocalFile
  /** Whether the file can be sent without being named. */
  readonly isSafe: boolean
}

export class LocalEdits {
  readonly #warnings: string[] = []
  readonly #context: DeployContext
  readonly #access: FileAccess
  readonly #options: EditOptions
  readonly #paths: readonly string[]
  readonly #chosen: Edit[] = []

  constructor(context: DeployContext, access: FileAccess, options: EditOptions) {
    this.#context = context
    this.#access = access
    this.#options = options
    this.#paths = options.paths.map((path) => this.#real(resolve(access.workingDirectory(), path)))
  }

  /** Chooses the edits to send, and returns warnings about the others. @throws CommandError */
  async find(folders: readonly DataFolder[]): Promise<string[]> {
    const stray = this.#paths.findIndex((path) => {
      return !this.#access.kindOf(path) || !folders.some((folder) => this.#overlaps(folder, path))
    })
    if (stray >= 0) {
      const problem = 'no writable mount has this file or folder'
      throw new CommandError(
        `--send ${this.#options.paths[stray]}: ${problem}\n${NOTHING_DEPLOYED}`,
      )
    }
    for (const folder of folders.filter(({ locations }) => locations.length > 0)) {
      const isRequested = this.#paths.some((path) => this.#overlaps(folder, path))
      try {
        this.#choose(folder, await this.#compare(folder, isRequested))
      } catch (error) {
        if (!(error instanceof ApiError) && !isSwarmError(error, 'INVALID_ARGUMENT')) throw error
        const isOld = error instanceof ApiError && [404, 501].includes(error.status)
        const reason = isOld ? 'its nodes need Skein 0.5.0 or later' : errorText(error)
        const text = `${folder.label}: local edits cannot be found or sent: ${reason}`
        if (isRequested) throw new CommandError(`${text}\n${NOTHING_DEPLOYED}`)
        this.#warnings.push(text)
      }
    }
    return this.#warnings
  }

  changes(volume: string | undefined): boolean {
    return this.#chosen.some(({ location }) => location.Name === volume)
  }

  /** @throws CommandError */
  async send({ isDryRun }: { readonly isDryRun: boolean }): Promise<void> {
    if (this.#paths.length > 0 && this.#chosen.length === 0)
      this.#context.print('No edits to send.')
    const notes = new Set<string>()
    for (const { folder, location, file } of this.#chosen) {
      const subject = `${printableLine(this.#shown(file.path))} to node ${location.Node}`
      if (isDryRun) {
        this.#context.warn(`Would send ${subject}`)
        continue
      }
      this.#context.print(`Sending ${subject}`)
      try {
        const bytes = this.#access.readBytes(file.path)
        const content = {
          Content: bytes.toString('base64'),
          Overwrite: this.#isNamed(folder, file),
        }
        const result = await this.#ask(location, [{ ...requestFor(file, bytes), ...content }])
        const [state] = result.States
        if (state !== 'sent' && state !== 'unchanged') throw new Error('the service has changed it')
        notes.add(`Node ${location.Node} keeps the replaced files in ${result.ReplacedDirectory}`)
      } catch (error) {
        throw new CommandError(
          `cannot send ${subject}: ${errorText(error)}\nNo service was restarted. Deploy again.`,
        )
      }
    }
    for (const note of notes) this.#context.print(printableLine(note))
  }

  async #compare(folder: DataFolder, isRequested: boolean): Promise<Edit[]> {
    const files = filesOf(folder.content)
      .take(isRequested ? Infinity : SEARCHED_MAX)
      .filter(({ type, name }) => type === 'file' && !name.split('/').some(isVersionControl))
      .toArray()
      .toSorted((a, b) => (b.modifiedSeconds ?? 0) - (a.modifiedSeconds ?? 0))
      .filter((file, index) => index < BATCH_FILES || this.#isIncluded(folder, file))
    const edits: Edit[] = []
    while (files.length > 0) {
      const batch = files.splice(0, BATCH_FILES).map((file) => {
        const bytes =
          file.sizeBytes > FILE_BYTES_MAX ? undefined : this.#access.readBytes(file.path)
        // A database is corrupted by any file from another copy, even one that it has not changed.
        return { file, request: requestFor(file, bytes), isText: bytes?.includes(0) === false }
      })
      for (const location of folder.locations) {
        const { States: states } = await this.#ask(
          location,
          batch.map(({ request }) => request),
        )
        for (const [index, { file, isText }] of batch.entries()) {
          const state = states[index]
          if (state === 'unchanged' || (state === 'outdated' && !this.#isNamed(folder, file)))
            continue
          edits.push({ folder, location, file, isSafe: state === 'edited' && isText })
        }
      }
    }
    return edits
  }

  #choose(folder: DataFolder, edits: readonly Edit[]): void {
    const groups = Object.groupBy(edits, ({ file, isSafe }) => {
      if (this.#isNamed(folder, file) || (isSafe && this.#isIncluded(folder, file))) return 'chosen'
      return isSafe ? 'safe' : 'risky'
    })
    const { chosen = [], safe = [], risky = [] } = groups
    const large = chosen.find(({ file }) => file.sizeBytes > FILE_BYTES_MAX)
    if (large !== undefined) {
      const problem = `--send ${this.#shown(large.file.path)}: the limit is 2 MiB; use skein cp`
      throw new CommandError(`${problem}\n${NOTHING_DEPLOYED}`)
    }
    for (const edit of chosen) this.#chosen.push(edit)
    const warn = (list: readonly Edit[], problem: string, advice: string): void => {
      const names = new Set(list.map(({ file }) => printableLine(this.#shown(file.path))))
      if (names.size === 0) return
      this.#warnings.push(`${folder.label}: ${problem}: ${nameList([...names], 10)}\n${advice}`)
    }
    const command = `${this.#options.command} --send`
    const path = shellWord(this.#shown(folder.content.path))
    warn(safe, 'these local edits are not sent', `To send them and restart: ${command} ${path}`)
    const first = shellWord(this.#shown(risky[0]?.file.path ?? ''))
    warn(
      risky,
      'these files are not sent, because the service may have changed them or they are binary',
      `To overwrite the service's version of one: ${command} ${first}`,
    )
  }

  async #ask(location: ListedVolumeJson, Files: FileEdit[]): Promise<EditResult> {
    const { client } = this.#context
    const daemon = client instanceof RecordingClient ? client.daemon : client
    const parameters = { node: location.NodeID, name: location.Name }
    const options = { parameters, body: { Files } }
    return await daemon.request('POST /skein/nodes/{node}/volumes/{name}/edits', options)
  }

  #overlaps({ content }: DataFolder, path: string): boolean {
    const root = this.#real(content.path)
    return (localPathBelow(path, root) ?? localPathBelow(root, path)) !== undefined
  }

  #isIncluded(folder: DataFolder, file: LocalFile): boolean {
    return this.#paths.some(
      (path) => localPathBelow(this.#pathOf(folder, file), path) !== undefined,
    )
  }

  #isNamed(folder: DataFolder, file: LocalFile): boolean {
    return this.#paths.some((path) => path === this.#pathOf(folder, file))
  }

  #pathOf({ content }: DataFolder, { path }: LocalFile): string {
    return join(this.#real(content.path), relative(content.path, path))
  }

  #real(path: string): string {
    return this.#access.resolveLinks?.(path) ?? path
  }

  #shown(path: string): string {
    return relative(this.#access.workingDirectory(), path) || '.'
  }
}

function requestFor(file: LocalFile, bytes: Buffer | undefined): FileEdit {
  return {
    Path: byteString(file.name.replace(/^\.\//, '')),
    Mode: file.mode,
    SizeBytes: bytes?.length ?? file.sizeBytes,
    ModifiedSeconds: file.modifiedSeconds ?? 0,
    Digest: bytes && createHash('sha256').update(bytes).digest('hex'),
  }
}
