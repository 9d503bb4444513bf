/** Reads and normalises the entries of the admission rules' `allow` lists. */
import { posix } from 'node:path'
import { findClosest } from '../../base/suggestions.ts'
import { ALL_CAPABILITIES, capabilityName } from '../../formats/capabilities.ts'
import { registryHost } from '../../formats/image-registry.ts'
import type { Path } from '../../formats/value-path.ts'
import { tryParseReference } from '../../image/oci/reference.ts'
import { invalidValue, readText } from './values.ts'

const HUB_ALIASES = /^(?:index|registry-1)\.docker\.io$/

/** Linux's `PATH_MAX`. */
const PATH_LENGTH_MAX = 4096

/** Returns `host` or `host/prefix`. */
export function readRegistry(value: unknown, path: Path): string {
  const text = readText(value, path)
  const [first = '', ...segments] = text
    .replace(/^https?:\/\//i, '')
    .replace(/\/\*{0,2}$/, '')
    .split('/')
  const host = first.toLowerCase().replace(HUB_ALIASES, 'docker.io')
  const prefix = [host, ...segments].join('/')
  if (prefix.includes('*')) {
    throw invalidValue(text, path, 'has a wildcard; list each registry or repository prefix')
  }
  if (registryHost(`${host}/`) === undefined) {
    const namespace = segments.length > 0 || host === 'library' ? '' : 'library/'
    const advice = `for Docker Hub, write docker.io/${namespace}${prefix}`
    throw invalidValue(text, path, `does not start with a registry; ${advice}`)
  }
  if (tryParseReference(`${prefix}/image`) !== undefined) return prefix
  const expected = 'such as ghcr.io or ghcr.io/acme, in lower case and without a tag or digest'
  throw invalidValue(text, path, `is not a registry or repository prefix, ${expected}`)
}

export function readCapability(value: unknown, path: Path): string {
  const text = readText(value, path)
  const name = capabilityName(text)
  if (ALL_CAPABILITIES.includes(name)) return name
  if (name === 'CAP_ALL') {
    throw invalidValue(text, path, 'would allow everything; remove the rule, or use "except"')
  }
  const closest = findClosest(
    name.slice('CAP_'.length, 40),
    ALL_CAPABILITIES.map((known) => known.slice('CAP_'.length)),
  )
  const advice = closest === undefined ? '' : `; did you mean "${closest}"?`
  throw invalidValue(text, path, `is not a Linux capability${advice}`)
}

/** Returns an absolute path without a trailing slash. */
export function readHostPath(value: unknown, path: Path): string {
  const text = readText(value, path)
  if (!text.startsWith('/')) throw invalidValue(text, path, 'is not an absolute path')
  if (text.length > PATH_LENGTH_MAX) throw invalidValue(text, path, 'is too long')
  if (/\p{Cc}/u.test(text)) throw invalidValue(text, path, 'contains a control character')
  if (text.split('/').includes('..')) throw invalidValue(text, path, 'must not contain ".."')
  if (text.includes('*')) {
    throw invalidValue(text, path, 'has a wildcard; a path already covers everything below it')
  }
  return posix.resolve(text)
}
