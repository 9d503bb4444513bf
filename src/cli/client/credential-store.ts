/**
 * Stores registry credentials where `docker login` does: in Docker's config file, or in the
 * credential helper that the file names. Source: docker/cli `cli/config`,
 * docker-credential-helpers.
 */
import { spawnSync } from 'node:child_process'
import type { Environment } from '../flags/service-parts.ts'
import { CommandError } from '../parser/command.ts'
import { configPath, readConfig, writeConfig } from './docker-config.ts'
import type { AuthEntry, DockerConfig } from './docker-config.ts'

/** The key under which Docker Hub credentials are stored. */
export const HUB_KEY = 'https://index.docker.io/v1/'
/** The user name that marks the password as an identity token. */
const TOKEN_USER = '<token>'
/** Matches the error of a helper that has nothing to erase. */
const MISSING_SECRET = /not (?:be )?found|not in the password store/i
const HELPER_TIMEOUT_MS = 30_000

/** Credentials as the daemon expects them, in one of the forms that it accepts. */
export interface Credentials extends AuthEntry {
  readonly username?: string
  readonly password?: string
}

/** The result of a successful login. */
interface Login {
  readonly username: string
  readonly password: string
  /** If the registry issued a token, it is stored instead of the password. */
  readonly identityToken: string
}

/** Returns the key for a registry that is given as a host or a URL. Empty means Docker Hub. */
export function registryKey(address: string): string {
  const [host = ''] = address.replace(/^https?:\/\//i, '').split('/')
  return /^(?:(?:index\.|registry-1\.)?docker\.io)?$/i.test(host) ? HUB_KEY : host
}

/** The stored credentials for one registry. Every method may throw CommandError. */
export class CredentialStore {
  readonly key: string
  /** The path of the config file. */
  readonly path: string
  readonly #environment: Environment

  constructor(address: string, environment: Environment) {
    this.key = registryKey(address)
    this.path = configPath(environment)
    this.#environment = environment
  }

  /** Fails if the config file is one that {@link save} would refuse to replace. */
  check(): void {
    readConfig(this.path, 'update')
  }

  find(): Credentials | undefined {
    const config = readConfig(this.path, 'lookup')
    const helper = this.#helper(config)
    if (helper !== undefined) return this.#queryHelper(helper)
    const [key] = this.#keysIn(config.auths)
    const entry = key === undefined ? undefined : config.auths?.[key]
    return Object.keys(entry ?? {}).length === 0 ? undefined : entry
  }

  /** Resolves to where the secret was stored. */
  async save({ username, password, identityToken }: Login): Promise<'file' | 'helper'> {
    const config = readConfig(this.path, 'update')
    const helper = this.#helper(config)
    const hasToken = identityToken !== ''
    const auth = Buffer.from(`${username}:${hasToken ? '' : password}`).toString('base64')
    const entry = hasToken ? { auth, identitytoken: identityToken } : { auth }
    if (helper !== undefined) {
      const [Username, Secret] = hasToken ? [TOKEN_USER, identityToken] : [username, password]
      this.#callHelper(helper, 'store', JSON.stringify({ ServerURL: this.key, Username, Secret }))
    }
    // With a helper, Docker keeps an empty entry so that it can list the registries.
    const auths = { ...this.#otherEntries(config), [this.key]: helper === undefined ? entry : {} }
    await writeConfig(this.path, { ...config, auths })
    return helper === undefined ? 'file' : 'helper'
  }

  /** Resolves to false if there was nothing to erase. */
  async erase(): Promise<boolean> {
    const config = readConfig(this.path, 'update')
    const helper = this.#helper(config)
    const isListed = this.#keysIn(config.auths).length > 0
    // A locked helper answers a query as if it had nothing, so do not rely on the query alone.
    const isInHelper = helper !== undefined && (isListed || this.#queryHelper(helper) !== undefined)
    if (isInHelper) this.#callHelper(helper, 'erase', this.key)
    if (!isListed) return isInHelper
    await writeConfig(this.path, { ...config, auths: this.#otherEntries(config) })
    return true
  }

  /** Returns the keys for this registry, the exact one first. Other tools write `https://HOST`. */
  #keysIn(record: object | null | undefined): readonly string[] {
    return Object.keys(record ?? {})
      .filter((key) => key !== '' && registryKey(key) === this.key)
      .toSorted((a, b) => Number(b === this.key) - Number(a === this.key))
  }

  #otherEntries({ auths }: DockerConfig): Record<string, AuthEntry> {
    const own = this.#keysIn(auths)
    return Object.fromEntries(Object.entries(auths ?? {}).filter(([key]) => !own.includes(key)))
  }

  #helper({ credHelpers, credsStore }: DockerConfig): string | undefined {
    const [key] = this.#keysIn(credHelpers)
    const name = key === undefined ? credsStore : credHelpers?.[key]
    return name ? `docker-credential-${name}` : undefined
  }

  #queryHelper(program: string): Credentials | undefined {
    const output = this.#callHelper(program, 'get', this.key)
    if (output === undefined) return undefined
    let stored: { readonly Username: string; readonly Secret: string }
    try {
      stored = JSON.parse(output) as typeof stored
    } catch {
      throw new CommandError(`${program}: the response is not valid JSON`)
    }
    if (stored.Username === TOKEN_USER) return { identitytoken: stored.Secret }
    return { username: stored.Username, password: stored.Secret }
  }

  /** Returns the helper's output, or undefined if it has no credentials. */
  #callHelper(program: string, verb: 'get' | 'store' | 'erase', input: string): string | undefined {
    const { status, stdout, stderr, error } = spawnSync(program, [verb], {
      input,
      env: this.#environment,
      timeout: HELPER_TIMEOUT_MS,
      encoding: 'utf8',
    })
    // A helper that exits without reading its input still has a status.
    if (error !== undefined && status === null) {
      const advice = `install it, or remove it from credsStore or credHelpers in ${this.path}`
      throw new CommandError(`${program}: ${error.message}; ${advice}`)
    }
    if (status === 0) return stdout
    if (verb === 'get' || (verb === 'erase' && MISSING_SECRET.test(stdout + stderr)))
      return undefined
    throw new CommandError(`${program} ${verb}: ${(stdout + stderr).trim() || 'failed'}`)
  }
}
