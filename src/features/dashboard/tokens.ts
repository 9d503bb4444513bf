/**
 * The tokens for this node's dashboard. Unlike registry passwords, they are shown only once, and
 * `ui-tokens.json` holds only their hashes.
 */
import { join } from 'node:path'
import * as z from 'zod'
import { setAside } from '../../base/damaged-file.ts'
import { tryParseJson } from '../../base/json.ts'
import type { Logger } from '../../base/log.ts'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError, asStorageError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import type { Random } from '../../base/random.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { ROLES, hashCredential, newCredential } from './credentials.ts'

const FILE_NAME = 'ui-tokens.json'
const VERSION = 1

/** @limit access Dashboard tokens. This also bounds the number of sessions. */
export const TOKENS_MAX = 100

const NAME = /^\w[\w.@-]{0,47}$/

const recordSchema = z.object({
  name: z.string(),
  role: z.enum(ROLES),
  hash: z.string(),
  createdAt: z.string(),
  createdBy: z.string(),
})
const fileSchema = z.object({ version: z.literal(VERSION), tokens: z.array(recordSchema) })

export type TokenRecord = Readonly<z.output<typeof recordSchema>>

interface TokenComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

export class DashboardTokens {
  readonly #components: TokenComponents
  readonly #path: string
  readonly #queue = new SerialQueue()
  /** Each token's controller aborts when it is revoked. */
  readonly #tokens: Map<TokenRecord, AbortController>

  private constructor(components: TokenComponents, path: string, records: readonly TokenRecord[]) {
    this.#components = components
    this.#path = path
    this.#tokens = new Map(records.map((record) => [record, new AbortController()]))
  }

  static async open(components: TokenComponents, directory: string): Promise<DashboardTokens> {
    const path = join(directory, FILE_NAME)
    const text = await readTextFile(path).catch((error: unknown) => {
      throw asStorageError(FILE_NAME, error)
    })
    const records = text === undefined ? [] : fileSchema.safeParse(tryParseJson(text)).data?.tokens
    if (records === undefined)
      await setAside(components.log, path, 'create new tokens with "skein ui token"')
    return new DashboardTokens(components, path, records ?? [])
  }

  list(): readonly TokenRecord[] {
    return [...this.#tokens.keys()]
  }

  /** Returns the record of a valid token, and a signal that aborts when it is revoked. */
  find(token: string): { readonly record: TokenRecord; readonly revoked: AbortSignal } | undefined {
    const hash = hashCredential(token)
    for (const [record, { signal }] of this.#tokens) {
      if (record.hash === hash && !signal.aborted) return { record, revoked: signal }
    }
    return undefined
  }

  /**
   * An empty name is replaced with a random one, so that the audit log never confuses two tokens.
   * @throws INVALID_ARGUMENT, ALREADY_EXISTS, RESOURCE_EXHAUSTED, STORAGE_FULL
   */
  create(
    request: Pick<TokenRecord, 'name' | 'role' | 'createdBy'>,
  ): Promise<{ readonly record: TokenRecord; readonly token: string }> {
    return this.#queue.run(async () => {
      const { clock, random } = this.#components
      const name = request.name || `${request.role}-${newCredential(random).slice(0, 6)}`
      this.#assertAvailable(name)
      const token = newCredential(random)
      const createdAt = wallTimeText(clock.wallMs())
      const record = { ...request, name, hash: hashCredential(token), createdAt }
      await this.#save([...this.list(), record])
      this.#tokens.set(record, new AbortController())
      return { record, token }
    })
  }

  /**
   * If the file cannot be written, the token still stops working until the daemon restarts, and
   * stays in the list so that it can be revoked again.
   * @throws NOT_FOUND, STORAGE_FULL
   */
  revoke(name: string): Promise<void> {
    return this.#queue.run(async () => {
      const record = this.list().find((other) => other.name === name)
      if (record === undefined) {
        const advice = 'list the tokens of this node with "skein ui token --list"'
        throw new SwarmError('NOT_FOUND', `token "${name}": not found; ${advice}`)
      }
      this.#tokens.get(record)?.abort(new SwarmError('UNAUTHENTICATED', 'your token was revoked'))
      await this.#save(this.list().filter((other) => other !== record))
      this.#tokens.delete(record)
    })
  }

  #assertAvailable(name: string): void {
    if (!NAME.test(name)) {
      const rule =
        'a name has up to 48 letters, digits and "_.@-", and starts with a letter or digit'
      throw new SwarmError('INVALID_ARGUMENT', `token "${name}": ${rule}`)
    }
    if (this.list().some((record) => record.name === name)) {
      const advice = `choose another, or first run "skein ui token --revoke ${name}"`
      throw new SwarmError('ALREADY_EXISTS', `token "${name}": the name is taken; ${advice}`)
    }
    if (this.#tokens.size >= TOKENS_MAX) {
      const message = `token "${name}": a node can have ${TOKENS_MAX} tokens; revoke one first`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
  }

  #save(tokens: readonly TokenRecord[]): Promise<void> {
    return writeFileDurably(this.#path, Buffer.from(JSON.stringify({ version: VERSION, tokens })))
  }
}
