/**
 * Passwords for this node's registry. Each user has one, which stays valid until it is replaced.
 * They are stored in clear text so that they can be shown again, in `registry-passwords.json`,
 * which only root can read.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { setAside } from '../../base/damaged-file.ts'
import { tryParseJson } from '../../base/json.ts'
import type { Logger } from '../../base/log.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError, asStorageError, hasErrno } from '../../base/errors.ts'
import { newIdentifier, sha256Hex } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { SerialQueue } from '../../base/serial-queue.ts'

const FILE_NAME = 'registry-passwords.json'
const VERSION = 1
/** This bounds what a faulty script can create. @limit images Users of a node's registry. */
const USERS_MAX = 1000
const USER_PATTERN = /^[\w][\w.@-]{0,63}$/

const fileSchema = z.object({
  version: z.literal(VERSION),
  passwords: z.record(z.string(), z.string()),
})

export class RegistryPasswords {
  readonly #random: Random
  readonly #path: string
  readonly #queue = new SerialQueue()
  /** Passwords by user. */
  #passwords: ReadonlyMap<string, string>
  /** Users by password hash, so that lookup timing reveals nothing about a password. */
  #users: ReadonlyMap<string, string> = new Map()

  private constructor(random: Random, path: string, passwords: ReadonlyMap<string, string>) {
    this.#random = random
    this.#path = path
    this.#passwords = passwords
    this.#rebuildIndex()
  }

  static async open(
    { random, log }: { readonly random: Random; readonly log: Logger },
    directory: string,
  ): Promise<RegistryPasswords> {
    const path = join(directory, FILE_NAME)
    let text: string
    try {
      text = await readFile(path, 'utf8')
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw asStorageError(FILE_NAME, error)
      return new RegistryPasswords(random, path, new Map())
    }
    const file = fileSchema.safeParse(tryParseJson(text)).data
    if (file === undefined) await setAside(log, path, 'log in again with "skein registry password"')
    return new RegistryPasswords(random, path, new Map(Object.entries(file?.passwords ?? {})))
  }

  /**
   * Returns a user's password. Generates a new one if the user has none, or if `isNew` is set,
   * which invalidates the old one.
   * @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, STORAGE_FULL
   */
  getOrCreate(user: string, { isNew }: { readonly isNew: boolean }): Promise<string> {
    return this.#queue.run(async () => {
      const existing = this.#passwords.get(user)
      if (existing !== undefined && !isNew) return existing
      if (!USER_PATTERN.test(user)) {
        throw new SwarmError('INVALID_ARGUMENT', `user "${user}": not a valid user name`)
      }
      if (existing === undefined && this.#passwords.size >= USERS_MAX) {
        throw new SwarmError(
          'RESOURCE_EXHAUSTED',
          `registry: at most ${USERS_MAX} users are allowed`,
        )
      }
      const password = newIdentifier(this.#random)
      const passwords = new Map([...this.#passwords, [user, password]])
      const file = { version: VERSION, passwords: Object.fromEntries(passwords) }
      await writeFileDurably(this.#path, Buffer.from(JSON.stringify(file)))
      this.#passwords = passwords
      this.#rebuildIndex()
      return password
    })
  }

  /** Returns the user to whom the password belongs. */
  findUser(password: string): string | undefined {
    return this.#users.get(sha256Hex(password))
  }

  #rebuildIndex(): void {
    this.#users = new Map(
      [...this.#passwords].map(([user, password]) => [sha256Hex(password), user]),
    )
  }
}
