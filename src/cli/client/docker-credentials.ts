/**
 * The account that `docker login` has stored for a registry, in its file or in the credential
 * helper that the file names. Source: docker/cli `cli/config`, docker-credential-helpers.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { hostOfImage } from '../../formats/image-registry.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { decodeSource } from '../../compose/source-text.ts'
import { CommandError } from '../parser/command.ts'

/** Under which Docker Hub's account is stored. */
const HUB_KEY = 'https://index.docker.io/v1/'
/** The user's name when the password is an identity token. */
const TOKEN_USER = '<token>'
const HELPER_MS = 30_000

/** What is read of `config.json`. */
interface DockerConfig {
  readonly auths?: Readonly<Record<string, { readonly auth?: string; identitytoken?: string }>>
  readonly credsStore?: string
  readonly credHelpers?: Readonly<Record<string, string>>
}

/** `X-Registry-Auth` for the registry of `reference`. @throws CommandError */
export function accountHeader(
  reference: string,
  environment: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> {
  const host = hostOfImage(reference)
  const isHub = host === undefined || /^(index\.)?docker\.io$/.test(host)
  const account = accountFor(isHub ? HUB_KEY : host, environment)
  return { 'X-Registry-Auth': Buffer.from(JSON.stringify(account)).toString('base64url') }
}

/** The same for a service whose nodes are to have the account: `--with-registry-auth`. */
export function serviceAccountHeader(
  given: Arguments,
  { Image: image }: ContainerSpec,
  environment: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> {
  return given.flag('with-registry-auth') ? accountHeader(image, environment) : {}
}

function accountFor(
  key: string,
  environment: Readonly<Record<string, string | undefined>>,
): object {
  const directory =
    environment['DOCKER_CONFIG'] ?? join(environment['HOME'] ?? homedir(), '.docker')
  const config = readConfig(join(directory, 'config.json'))
  const helper = config.credHelpers?.[key] ?? config.credsStore
  if (helper !== undefined && helper !== '') return askHelper(helper, key, environment)
  return { ...config.auths?.[key], serveraddress: key }
}

function readConfig(path: string): DockerConfig {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch {
    // Who never logged in has no such file, or none that this user may read.
    return {}
  }
  try {
    return JSON.parse(decodeSource(bytes, path)) as DockerConfig
  } catch (error) {
    throw new CommandError(`${path}: is not JSON: ${String(error)}`)
  }
}

function askHelper(
  helper: string,
  key: string,
  environment: Readonly<Record<string, string | undefined>>,
): object {
  const program = `docker-credential-${helper}`
  const options = { input: key, env: environment, timeout: HELPER_MS, encoding: 'utf8' } as const
  const { status, stdout, error } = spawnSync(program, ['get'], options)
  if (error !== undefined) throw new CommandError(`${program}: ${error.message}`)
  // It has no account for this registry.
  if (status !== 0) return {}
  const found = JSON.parse(stdout) as { readonly Username: string; readonly Secret: string }
  if (found.Username === TOKEN_USER) return { identitytoken: found.Secret, serveraddress: key }
  return { username: found.Username, password: found.Secret, serveraddress: key }
}
