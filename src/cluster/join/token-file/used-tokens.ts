/**
 * Remembers the tokens that were in the token file while this machine was a member, so that it does
 * not rejoin after it has left or been removed. The list is outside the swarm directory, which is
 * deleted then. It holds token IDs, which do not reveal the secrets.
 */
import { join } from 'node:path'
import { writeFileDurably } from '../../../base/durable-file.ts'
import { tokenId } from '../../../identity/join-proof.ts'
import { parseJoinToken } from '../../../identity/join-token.ts'
import { readPrivateFile } from '../../../identity/key-file.ts'

/** The oldest tokens are forgotten beyond this number. */
const TOKENS_MAX = 100

export class UsedTokens {
  readonly path: string
  /** The IDs that could not be written to the disk. */
  readonly #unsaved = new Set<string>()

  constructor(dataDirectory: string) {
    this.path = join(dataDirectory, 'used-join-tokens')
  }

  /** Reads the list each time, because deleting it is how users allow a rejoin. */
  async has(token: string): Promise<boolean> {
    const id = idOf(token)
    return this.#unsaved.has(id) || (await this.#read()).includes(id)
  }

  /** @throws STORAGE_FULL, INTERNAL; the token then counts as used until the daemon stops */
  async add(token: string): Promise<void> {
    const id = idOf(token)
    this.#unsaved.add(id)
    const ids = await this.#read()
    if (!ids.includes(id)) {
      const text = `${[...ids, id].slice(-TOKENS_MAX).join('\n')}\n`
      await writeFileDurably(this.path, Buffer.from(text))
    }
    this.#unsaved.delete(id)
  }

  async #read(): Promise<readonly string[]> {
    return new TextDecoder().decode(await readPrivateFile(this.path)).match(/\S+/g) ?? []
  }
}

function idOf(token: string): string {
  return Buffer.from(tokenId(parseJoinToken(token).secret)).toString('hex')
}
