/** The parts of a support bundle, and the archive that holds them. */
import { gzipSync } from 'node:zlib'
import { CommandError } from '../../../base/command-error.ts'
import { printableLine } from '../../../base/printable.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'
import { tarEnd, tarMember } from '../../../formats/tar/tar-writer.ts'
import type { AllowList } from './allow-list.ts'
import { Redactor, maskCredentials } from './redactor.ts'

export interface Part {
  /** The extension selects the format: `.json`, `.jsonl` for a list, or `.txt` for plain lines. */
  readonly file: string
  readonly description: string
  readonly allowed: AllowList
}

const LEFT_OUT = `Left out on purpose
  The content of secrets and configs, and the logs of containers
  The values of environment variables, of your own labels, and of volume and log options
  The arguments of commands, and the commands and output of health checks
  Join tokens, keys, dashboard tokens, and the credentials of registries, backups and proxies
  Webhook URLs, and everything in other URLs except the scheme and the host

  <hidden-N> stands for a value, and equal values have the same number. ****** is any value.
  The bundle does contain names, addresses, paths, image references and user names.
`

export class Bundle {
  readonly #redactor = new Redactor()
  readonly #collected: { readonly part: Part; readonly content: unknown }[] = []
  readonly #missing: { readonly subject: string; readonly reason: string }[] = []

  get isEmpty(): boolean {
    return this.#collected.length === 0
  }

  /** Adds a part, and resolves to what `read` returned. If that fails, the part is missing. */
  async collect<T>(part: Part, read: () => Promise<T>): Promise<T | undefined> {
    try {
      const value = await read()
      this.#collected.push({ part, content: part.allowed(value, this.#redactor) })
      return value
    } catch (error) {
      if (!isCollectionError(error)) throw error
      this.addMissing(part.file, error.message)
      return undefined
    }
  }

  addMissing(subject: string, reason: string): void {
    this.#missing.push({ subject, reason })
  }

  /** Lists what could not be collected and why, or returns an empty string. */
  missingText(): string {
    const byReason = Map.groupBy(this.#missing, ({ reason }) => this.#redactor.mask(reason))
    const paragraphs = [...byReason].map(([reason, parts]) => {
      const subjects = parts.map(({ subject }) => subject).toSorted()
      const lines = reason
        .trimEnd()
        .split(/\r?\n/)
        .map((line) => `    ${printableLine(line)}\n`)
      return `  ${printableLine(subjects.join(', '))}\n${lines.join('')}`
    })
    return paragraphs.join('')
  }

  /**
   * Returns a tar.gz archive with one folder.
   * @param header the first lines of the README
   */
  archive(folder: string, header: readonly string[], wallMs: number): Uint8Array {
    const parts = this.#collected.toSorted((a, b) => (a.part.file < b.part.file ? -1 : 1))
    const width = Math.max(...parts.map(({ part }) => part.file.length)) + 2
    const included = parts.map(({ part }) => `  ${part.file.padEnd(width)}${part.description}\n`)
    const readme = [
      header.map((line) => `${printableLine(line)}\n`).join(''),
      `Included\n${included.join('')}`,
      `Could not be collected\n${this.missingText() || '  Nothing\n'}`,
      LEFT_OUT,
    ].join('\n')
    const member = (file: string, text: string): Uint8Array => {
      const modifiedSeconds = Math.floor(wallMs / 1000)
      return tarMember(
        { path: `${folder}/${file}`, mode: 0o600, modifiedSeconds },
        Buffer.from(text),
      )
    }
    const members = parts.map(({ part, content }) => member(part.file, render(part, content)))
    return gzipSync(Buffer.concat([member('README.txt', readme), ...members, tarEnd()]))
  }
}

/** Whether an error comes from the daemon or its machine, and not from a bug here. */
function isCollectionError(error: unknown): error is Error {
  return [ApiError, ConnectionError, CommandError].some((type) => error instanceof type)
}

function render({ file }: Part, content: unknown): string {
  if (file.endsWith('.txt')) return String(content).split('\n').map(maskCredentials).join('\n')
  if (file.endsWith('.jsonl') && Array.isArray(content)) {
    return content.map((item) => `${JSON.stringify(item)}\n`).join('')
  }
  return `${JSON.stringify(content ?? null, undefined, 2)}\n`
}
