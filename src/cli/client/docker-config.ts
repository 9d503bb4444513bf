/**
 * Reads and writes Docker's `config.json`, which the two CLIs share. Fields that Skein does not use
 * are written back unchanged.
 */
import { readFileSync } from 'node:fs'
import { chown, mkdir, realpath, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { errorText, hasErrno, ignoreErrno } from '../../base/errors.ts'
import { decodeSource } from '../../compose/source-text.ts'
import type { Environment } from '../flags/service-parts.ts'
import { CommandError } from '../parser/command.ts'
import { isRecord } from '../../base/json.ts'

const DIRECTORY_MODE = 0o700

/** The credentials for one registry. `auth` is `USER:PASSWORD` in base64. */
export interface AuthEntry {
  readonly auth?: string
  readonly identitytoken?: string
}

/** The fields of `config.json` that Skein uses. */
export interface DockerConfig {
  readonly auths?: Readonly<Record<string, AuthEntry>> | null
  readonly credsStore?: string
  readonly credHelpers?: Readonly<Record<string, string>> | null
}

export function configPath(environment: Environment): string {
  const directory =
    environment['DOCKER_CONFIG'] || join(environment['HOME'] || homedir(), '.docker')
  return join(directory, 'config.json')
}

/**
 * Returns an empty configuration if the file is missing or blank. A file that cannot be read counts
 * as missing unless the caller is going to replace it.
 * @throws CommandError
 */
export function readConfig(path: string, purpose: 'lookup' | 'update'): DockerConfig {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if (purpose === 'lookup' || hasErrno(error, 'ENOENT')) return {}
    throw new CommandError(`cannot read ${path}: ${errorText(error)}`, { cause: error })
  }
  let config: unknown
  try {
    config = JSON.parse(decodeSource(bytes, path).trim() || '{}')
  } catch {
    // The parser's message quotes the content around the mistake, which may be a password.
    throw new CommandError(`${path}: invalid JSON; repair or remove the file`)
  }
  if (isRecord(config) && isRecord(config['auths'] ?? {})) return config
  throw new CommandError(`${path}: the content and its "auths" field must be JSON objects`)
}

/**
 * Replaces the file atomically, so that only its owner can read it. A symbolic link stays a link,
 * and under `sudo` the file keeps its owner.
 * @throws CommandError
 */
export async function writeConfig(path: string, config: DockerConfig): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: DIRECTORY_MODE })
    const existing = await realpath(path).catch(ignoreErrno('ENOENT'))
    const owner = existing === undefined ? undefined : await stat(existing)
    await writeFileDurably(existing ?? path, Buffer.from(`${JSON.stringify(config, null, '\t')}\n`))
    if (owner !== undefined && process.geteuid?.() === 0) await chown(path, owner.uid, owner.gid)
  } catch (error) {
    throw new CommandError(`cannot write ${path}: ${errorText(error)}`, { cause: error })
  }
}
