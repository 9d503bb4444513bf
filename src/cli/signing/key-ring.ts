/** Finds, unlocks and stores private keys. Files are named after their keys and never replaced. */
import { existsSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import {
  decodePrivateKey,
  encodePrivateKey,
  encodePublicKey,
  isEncrypted,
  privateKeyId,
  shortKeyId,
  type SigningKey,
} from '../../trust/tuf/keys.ts'
import type { ListedKey } from '../../trust/tuf/signing.ts'
import { readKey } from '../client/prompt.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, type CommandContext } from '../parser/command.ts'
import { readText, writePrivateFile } from './trust-directory.ts'

const PASSPHRASE_VARIABLE = 'SKEIN_TRUST_PASSPHRASE'

export type KeyKind = 'root' | 'signing'

export interface KeyFile {
  readonly path: string
  readonly id: string
  readonly text: string
}

export class KeyRing {
  readonly #context: CommandContext
  readonly #args: Arguments
  readonly #directory: string
  readonly #unlocked = new Map<string, SigningKey>()
  readonly #createdPaths: string[] = []
  /** The passphrase that was given last, which is tried before prompting. */
  #passphrase: string | undefined
  /** The passphrase for new keys, or a marker that the user has yet to choose one. */
  #protection: { readonly passphrase: string | undefined } | 'prompt'

  constructor(context: CommandContext, args: Arguments, directory: string) {
    this.#context = context
    this.#args = args
    this.#directory = directory
    this.#passphrase = context.environment[PASSPHRASE_VARIABLE] || undefined
    const passphrase = this.#passphrase
    this.#protection = passphrase === undefined && args.flag('encrypt') ? 'prompt' : { passphrase }
  }

  /**
   * Returns the files that hold any of the `listed` keys: those that the flags name, or else those
   * in the trust directory. @throws CommandError if a named file holds another key
   */
  async find(kind: KeyKind, listed: readonly ListedKey[]): Promise<KeyFile[]> {
    const named = this.#args.list(kind === 'root' ? 'root-key' : 'key')
    const paths = named.length > 0 ? named : await this.#storedPaths(kind)
    const files = await Promise.all(paths.map(readKeyFile))
    const isListed = (file: KeyFile): boolean => listed.some(({ id }) => id === file.id)
    const unlisted = files.find((file) => !isListed(file))
    if (named.length > 0 && unlisted !== undefined) {
      const problem = `is not one of the repository's ${kind} keys; see: skein trust info`
      throw new CommandError(`${unlisted.path} (key ${shortKeyId(unlisted.id)}) ${problem}`)
    }
    return [...new Map(files.filter(isListed).map((file) => [file.id, file])).values()]
  }

  /** @throws CommandError if this machine has none of the keys */
  async signingKey(signers: readonly ListedKey[]): Promise<SigningKey> {
    const [file] = await this.find('signing', signers)
    if (file !== undefined) return await this.unlock(file)
    throw new CommandError(
      `${this.#directory} has none of the repository's signing keys; give one with --key, or ` +
        'create one with skein trust keygen and have the holders of the root keys add it',
    )
  }

  async unlock(file: KeyFile): Promise<SigningKey> {
    const key = this.#unlocked.get(file.id) ?? (await this.#decode(file))
    this.#unlocked.set(file.id, key)
    return key
  }

  /** Stores a new key, and for a signing key also its public half. Returns the key's path. */
  async store(kind: KeyKind, key: SigningKey): Promise<string> {
    const base = join(this.#directory, `${kind}-keys`, shortKeyId(key.id))
    await writePrivateFile(`${base}.key`, await encodePrivateKey(key, await this.#newPassphrase()))
    if (kind === 'signing') await writePrivateFile(`${base}.pub`, encodePublicKey(key))
    this.#createdPaths.push(`${base}.key`, `${base}.pub`)
    return `${base}.key`
  }

  /** Deletes the keys that `store` has written. No swarm may depend on them. */
  async discardNewKeys(): Promise<void> {
    await Promise.all(this.#createdPaths.map((path) => rm(path, { force: true })))
  }

  async #storedPaths(kind: KeyKind): Promise<string[]> {
    const folder = join(this.#directory, `${kind}-keys`)
    const names = existsSync(folder) ? await readdir(folder) : []
    return names.filter((name) => /^[^.].*\.key$/.test(name)).map((name) => join(folder, name))
  }

  async #decode({ path, text }: KeyFile): Promise<SigningKey> {
    const decode = (): Promise<SigningKey | undefined> =>
      decodePrivateKey(text, this.#passphrase ?? '').catch(() => {
        throw new CommandError(`${path} is damaged`)
      })
    let key = isEncrypted(text) && this.#passphrase === undefined ? undefined : await decode()
    if (key === undefined && process.stdin.isTTY) {
      this.#passphrase = await readKey(this.#context, `Passphrase for ${path}: `)
      this.#protection = 'prompt'
      key = await decode()
    }
    if (key !== undefined) return key
    throw new CommandError(
      this.#passphrase === undefined
        ? `${path} needs a passphrase; set ${PASSPHRASE_VARIABLE}, or use a terminal`
        : `wrong passphrase for ${path}`,
    )
  }

  async #newPassphrase(): Promise<string | undefined> {
    if (this.#protection !== 'prompt') return this.#protection.passphrase
    if (!process.stdin.isTTY) {
      throw new CommandError(
        `--encrypt needs a terminal, or a passphrase in ${PASSPHRASE_VARIABLE}`,
      )
    }
    const passphrase = await readKey(this.#context, 'Passphrase for the new keys: ')
    if (passphrase === '') throw new CommandError('the passphrase must not be empty')
    if (passphrase !== (await readKey(this.#context, 'Repeat the passphrase: '))) {
      throw new CommandError('the passphrases do not match')
    }
    this.#protection = { passphrase }
    return passphrase
  }
}

async function readKeyFile(path: string): Promise<KeyFile> {
  const text = await readText(path)
  try {
    return { path, text, id: privateKeyId(text) }
  } catch {
    throw new CommandError(
      `${path} is not a private key from skein trust, or an Ed25519 key in PEM`,
    )
  }
}
