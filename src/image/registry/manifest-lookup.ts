/**
 * Looks up a manifest without downloading it twice. Docker Hub counts every GET of a manifest
 * against its pull limit, but not a HEAD.
 *
 * A downloaded manifest goes into the content store, even if the caller only resolves a name. A
 * later pull finds it there, and other nodes fetch it from this one. The registry is always asked,
 * so a stored manifest never bypasses its access control.
 */
import { ignoreCode, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { RemoteManifest, Repository } from './registry-client.ts'

export interface LookupComponents {
  readonly log: Logger
  readonly content: ContentStore
}

/**
 * Returns the index or manifest with the given tag or digest.
 * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
 */
export async function findManifest(
  { log, content }: LookupComponents,
  repository: Repository,
  reference: string,
  signal: AbortSignal,
): Promise<RemoteManifest> {
  const described = await repository.describeManifest(reference, signal)
  const bytes = described && (await readStored(content, described.digest))
  if (described && bytes) return { ...described, bytes }
  const manifest = await repository.manifest(reference, signal)
  await tryStore({ log, content }, manifest.bytes)
  return manifest
}

/** Returns a document from the content store, or else downloads and stores it. */
export async function findDocument(
  components: LookupComponents,
  digest: Digest,
  download: () => Promise<Uint8Array>,
): Promise<Uint8Array> {
  const stored = await readStored(components.content, digest)
  if (stored !== undefined) return stored
  const bytes = await download()
  await tryStore(components, bytes)
  return bytes
}

async function tryStore({ log, content }: LookupComponents, bytes: Uint8Array): Promise<void> {
  try {
    await content.add(bytes)
  } catch (error) {
    // A node with a full disk can still resolve names for the others.
    if (!isSwarmError(error, 'STORAGE_FULL')) throw error
    log.debug({ err: error }, 'failed to store image document')
  }
}

async function readStored(content: ContentStore, digest: Digest): Promise<Uint8Array | undefined> {
  return await content.document(digest).catch(ignoreCode('NOT_FOUND', 'STORAGE_CORRUPT'))
}
