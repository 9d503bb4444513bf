/**
 * Image references in three forms: user input (`web`, `web:1`, `shop/web@sha256:…`,
 * `host:5000/web:1`), the canonical form that the tag table uses (`docker.io/library/web:1`), and
 * the short form that Docker prints (`web:1`).
 *
 * Source: the grammar of distribution/reference.
 */
import { registryHost } from '../../formats/image-registry.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { catching, ignoreCode, invalidArgument, type SwarmError } from '../../base/errors.ts'
import { isDigest, type Digest } from './digest.ts'

/** A parsed reference. */
export interface ImageReference {
  /** Host and path, such as `docker.io/library/web`. */
  readonly name: string
  readonly tag?: string
  readonly digest?: Digest
}

export const DEFAULT_TAG = 'latest'

/** @limit images Image name, without its tag. Docker has the same limit. */
const MAX_NAME_LENGTH = 255
const DEFAULT_HOST = 'docker.io'
const OFFICIAL_PREFIX = 'library/'
const PATH_PATTERN = /^[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*$/
const HOST_PATTERN = /^(?:[a-zA-Z0-9](?:[a-zA-Z0-9.-]*[a-zA-Z0-9])?|\[[0-9a-fA-F:]+\])(?::[0-9]+)?$/
const TAG_PATTERN = /^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$/
const HEX_PATTERN = /^[0-9a-f]{64}$/

/** @throws INVALID_ARGUMENT with Docker's message for a malformed reference */
export function parseReference(text: string): ImageReference {
  const [beforeDigest = '', digest, ...more] = text.split('@')
  if (more.length > 0 || (digest !== undefined && !isDigest(digest))) throw malformed(text)
  const colon = beforeDigest.lastIndexOf(':')
  const hasTag = colon > beforeDigest.lastIndexOf('/')
  const name = canonicalName(hasTag ? beforeDigest.slice(0, colon) : beforeDigest, text)
  const tag = hasTag ? beforeDigest.slice(colon + 1) : undefined
  if (tag !== undefined && !TAG_PATTERN.test(tag)) throw malformed(text)
  return { name, ...withoutUndefined({ tag, digest }) }
}

/** Like {@link parseReference}, but returns undefined for a malformed reference. */
export function tryParseReference(text: string): ImageReference | undefined {
  return catching(() => parseReference(text), ignoreCode())
}

/** Returns the tag table key: the name and the tag, which defaults to `latest`. */
export function canonicalTag(reference: ImageReference): string {
  return `${reference.name}:${reference.tag ?? DEFAULT_TAG}`
}

/** Shortens a canonical name the way Docker does: `docker.io/library/web:1` becomes `web:1`. */
export function familiarName(canonical: string): string {
  const hub = `${DEFAULT_HOST}/`
  if (!canonical.startsWith(hub)) return canonical
  const path = canonical.slice(hub.length)
  return path.startsWith(OFFICIAL_PREFIX) ? path.slice(OFFICIAL_PREFIX.length) : path
}

function canonicalName(name: string, reference: string): string {
  if (name.length === 0 || HEX_PATTERN.test(name)) throw malformed(reference)
  if (name.length > MAX_NAME_LENGTH) {
    throw malformed(reference, `: the limit for a name is ${MAX_NAME_LENGTH} characters`)
  }
  const explicitHost = registryHost(name)
  const host =
    explicitHost === undefined || explicitHost === `index.${DEFAULT_HOST}`
      ? DEFAULT_HOST
      : explicitHost
  const path = explicitHost === undefined ? name : name.slice(explicitHost.length + 1)
  if (!HOST_PATTERN.test(host)) throw malformed(reference)
  if (!path.split('/').every((component) => PATH_PATTERN.test(component)))
    throw malformed(reference)
  if (host !== DEFAULT_HOST) return `${host}/${path}`
  return `${host}/${path.includes('/') ? path : OFFICIAL_PREFIX + path}`
}

function malformed(text: string, detail = ''): SwarmError {
  return invalidArgument(`image ${JSON.stringify(text)}: invalid reference format${detail}`)
}
