/**
 * Skein serves Docker API versions 1.12 to 1.50 with one set of handlers. A path without a version
 * gets the newest. Source: Docker Engine API, "Versioning".
 */
import { invalidArgument } from '../base/errors.ts'

/** The newest supported version. The docker CLI negotiates down to it. */
export const API_VERSION_MAX = '1.50'

/**
 * The Docker release that corresponds to `API_VERSION_MAX`. Clients refuse a daemon that looks too
 * old.
 */
export const DOCKER_VERSION = '28.2.2'

/** The oldest supported version. */
export const API_VERSION_MIN = '1.12'

/** The first API version with JSON errors. Older clients print an error body verbatim. */
const JSON_ERRORS_SINCE = '1.23'

const VERSION_PREFIX = /^\/v(\d+\.\d+)(?=\/|$)/

/** Negative, zero or positive as version `a` is older than, equal to, or newer than `b`. */
export function compareVersions(a: string, b: string): number {
  const [majorA = 0, minorA = 0] = a.split('.').map(Number)
  const [majorB = 0, minorB = 0] = b.split('.').map(Number)
  return majorA - majorB || minorA - minorB
}

/** Returns `fields` only if the client's API version predates `version`, which removed them. */
export function fieldsUntil<T>(version: string, clientVersion: string, fields: T): Partial<T> {
  return compareVersions(clientVersion, version) < 0 ? fields : {}
}

/** Reports whether the API version in `path` expects errors as JSON. */
export function expectsJsonErrors(path: string): boolean {
  const [, version = API_VERSION_MAX] = VERSION_PREFIX.exec(path) ?? []
  return compareVersions(version, JSON_ERRORS_SINCE) >= 0
}

/**
 * Splits `/v1.41/nodes` into version and path.
 * @throws INVALID_ARGUMENT with Docker's message for an unsupported version
 */
export function splitVersion(path: string): { readonly version: string; readonly path: string } {
  const match = VERSION_PREFIX.exec(path)
  if (match === null) return { version: API_VERSION_MAX, path }
  const [prefix, version = ''] = match
  if (compareVersions(version, API_VERSION_MAX) > 0) {
    throw invalidArgument(
      `client version ${version} is too new. Maximum supported API version is ${API_VERSION_MAX}`,
    )
  }
  if (compareVersions(version, API_VERSION_MIN) < 0) {
    throw invalidArgument(
      `client version ${version} is too old. Minimum supported API version is ${API_VERSION_MIN}, ` +
        'please upgrade your client to a newer version',
    )
  }
  return { version, path: path.slice(prefix.length) || '/' }
}
