/**
 * Reads the registry credentials that `docker login` stored, either in Docker's config file or in
 * the credential helper that the file names. Source: docker/cli `cli/config`,
 * docker-credential-helpers.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { registryHost } from '../../formats/image-registry.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { decodeSource } from '../../compose/source-text.ts'
import { CommandError } from '../parser/command.ts'

/** The key under which Docker Hub credentials are stored. */
const HUB_KEY = 'https://index.docker.io/v1/'
/** The user name that marks the password as an identity token. */
const TOKEN_USER = '<token>'
const HELPER_TIMEOUT_MS = 30_000

/** The fields of `config.json` that Skein uses. */
interface DockerConfig {
  readonly auths?: Readonly<Record<string, { readonly auth?: string; identitytoken?: string }>>
  readonly credsStore?: string
  readonly credHelpers?: Readonly<Record<string, string>>
}

/**
 * Returns the `X-Registry-Auth` header for the registry of `reference`.
 * @throws CommandError
 */
export function registryAuthHeader(
  reference: string,
  environment: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> {
  const host = registryHost(reference)
  const isHub = host === undefined || /^(index\.)?docker\.io$/.test(host)
  const credentials = findCredentials(isHub ? HUB_KEY : host, environment)
  return { 'X-Registry-Auth': Buffer.from(JSON.stringify(credentials)).toString('base64url') }
}

/** Returns the `X-Registry-Auth` header for a service's image if `--with-registry-auth` is set. */
export function serviceAuthHeader(
  args: Arguments,
  { Image: image }: ContainerSpec,
  environment: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> {
  return args.flag('with-registry-auth') ? registryAuthHeader(image, environment) : {}
}

/**
 * Returns the `X-Registry-Config` header of a build, which has the credentials for every registry
 * that the user has logged in to. Most builds need none of them, so a credential helper that does
 * not work is only a warning.
 * @throws CommandError
 */
export function registryConfigHeader(
  environment: Readonly<Record<string, string | undefined>>,
  onWarning: (message: string) => void,
): Readonly<Record<string, string>> {
  const { auths, credHelpers } = readConfig(configPath(environment))
  const found: Record<string, object> = {}
  for (const key of Object.keys({ ...auths, ...credHelpers })) {
    try {
      found[key] = findCredentials(key, environment)
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      onWarning(`cannot read the credentials for ${key}: ${error.message}`)
    }
  }
  return { 'X-Registry-Config': Buffer.from(JSON.stringify(found)).toString('base64url') }
}

function configPath(environment: Readonly<Record<string, string | undefined>>): string {
  const directory =
    environment['DOCKER_CONFIG'] ?? join(environment['HOME'] ?? homedir(), '.docker')
  return join(directory, 'config.json')
}

function findCredentials(
  key: string,
  environment: Readonly<Record<string, string | undefined>>,
): object {
  const config = readConfig(configPath(environment))
  const helper = config.credHelpers?.[key] ?? config.credsStore
  if (helper !== undefined && helper !== '') return queryHelper(helper, key, environment)
  return { ...config.auths?.[key], serveraddress: key }
}

function readConfig(path: string): DockerConfig {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch {
    // The file is missing or unreadable, which is normal for a user who has never logged in.
    return {}
  }
  try {
    return JSON.parse(decodeSource(bytes, path)) as DockerConfig
  } catch (error) {
    throw new CommandError(`${path}: invalid JSON: ${String(error)}`)
  }
}

function queryHelper(
  helper: string,
  key: string,
  environment: Readonly<Record<string, string | undefined>>,
): object {
  const program = `docker-credential-${helper}`
  const options = {
    input: key,
    env: environment,
    timeout: HELPER_TIMEOUT_MS,
    encoding: 'utf8',
  } as const
  const { status, stdout, error } = spawnSync(program, ['get'], options)
  if (error !== undefined) throw new CommandError(`${program}: ${error.message}`)
  // The helper has no credentials for this registry.
  if (status !== 0) return {}
  const stored = JSON.parse(stdout) as { readonly Username: string; readonly Secret: string }
  if (stored.Username === TOKEN_USER) return { identitytoken: stored.Secret, serveraddress: key }
  return { username: stored.Username, password: stored.Secret, serveraddress: key }
}
