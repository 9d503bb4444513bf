/** Sends the credentials that `skein login` or `docker login` stored to the daemon. */
import { registryHost } from '../../formats/image-registry.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { CredentialStore } from './credential-store.ts'
import { configPath, readConfig } from './docker-config.ts'

/**
 * Returns the `X-Registry-Auth` header for the registry of `reference`.
 * @throws CommandError
 */
export function registryAuthHeader(
  reference: string,
  environment: Readonly<Record<string, string | undefined>>,
): Readonly<Record<string, string>> {
  const store = new CredentialStore(registryHost(reference) ?? '', environment)
  const credentials = { ...store.find(), serveraddress: store.key }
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
  const { auths, credHelpers } = readConfig(configPath(environment), 'lookup')
  const found: Record<string, object> = {}
  for (const key of Object.keys({ ...auths, ...credHelpers })) {
    try {
      found[key] = { ...new CredentialStore(key, environment).find(), serveraddress: key }
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      onWarning(`cannot read the credentials for ${key}: ${error.message}`)
    }
  }
  return { 'X-Registry-Config': Buffer.from(JSON.stringify(found)).toString('base64url') }
}
