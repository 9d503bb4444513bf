/** Pushes the signatures of an image that has just been pushed. */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import type { Descriptor } from '../oci/oci-document.ts'
import type { Repository } from '../registry/registry-client.ts'
import type { SignatureStore } from '../storage/signature-store.ts'
import { RegistrySignatures } from './registry-signatures.ts'
import { countSignatures } from './signature-manifests.ts'

interface Components {
  readonly clock: Clock
  readonly store: SignatureStore
  readonly repository: Repository
}

interface PushedImage {
  /** The image's digest on this node. */
  readonly original: Digest
  /** The index or manifest that the registry now has under the tag. */
  readonly root: Descriptor
  /** Whether the layers were compressed again. */
  readonly isConverted: boolean
}

/**
 * Returns the line to print.
 * @throws PERMISSION_DENIED, UNAVAILABLE, ABORTED
 */
export async function pushSignatures(
  { clock, store, repository }: Components,
  { original, root, isConverted }: PushedImage,
  signal: AbortSignal,
): Promise<string> {
  const signatures = await store.read(root.digest)
  if (signatures.length === 0) {
    const cause = isConverted
      ? 'this node does not have its original compressed layers'
      : 'this node does not have all of its platforms and attestations'
    const problem = `the cosign signatures of ${original} do not apply to the pushed image`
    const advice = `sign ${root.digest}, or copy the original between registries`
    return `Warning: ${problem}, which has another digest because ${cause}; ${advice}`
  }
  const remote = new RegistrySignatures({ clock, repository }, { digest: root.digest, signal })
  try {
    await remote.upload(signatures, root)
  } catch (error) {
    if (!isSwarmError(error) || signal.aborted) throw error
    const message = `${error.message}; the image was pushed, but its cosign signatures were not`
    throw new SwarmError(error.code, message)
  }
  return `Pushed ${countSignatures(signatures.length)}`
}
