/** Maps image names to paths in the trust repository, such as `images/docker.io/library/web:1`. */
import { canonicalTag, familiarName, type ImageReference } from '../../image/oci/reference.ts'

const PREFIX = 'images/'

export function imagePath(image: Pick<ImageReference, 'name' | 'tag'>): string {
  return PREFIX + canonicalTag(image)
}

/** Whether `path` is a tag of the repository with the canonical name `name`. */
export function isTagOf(path: string, name: string): boolean {
  return path.slice(0, path.lastIndexOf(':')) === PREFIX + name
}

/** Returns the name that users know a path by, such as `web:1`. */
export function displayName(path: string): string {
  return path.startsWith(PREFIX) ? familiarName(path.slice(PREFIX.length)) : path
}

/** Returns the first 12 digits of a digest, for messages. */
export function shortDigest(digest: string): string {
  return digest.slice(0, 'sha256:'.length + 12)
}
