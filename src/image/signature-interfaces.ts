/** The interface for finding an image's cosign signatures. Other folders use `interfaces.ts`. */
import type { ImageSignature } from './oci/cosign-signature.ts'

export interface SignatureQuery {
  /** The index or manifest whose signatures are wanted. */
  readonly digest: string
  /** Verifies a signature. The search ends with the first one that passes. */
  readonly isTrusted: (signature: ImageSignature) => boolean
}

export interface FoundSignatures {
  /** The signatures that name the digest, whether or not they are trusted. */
  readonly signatures: readonly ImageSignature[]
  /** Why the search may have missed some, for example because the registry is unreachable. */
  readonly problems: readonly string[]
  /** Whether one of the problems may go away by itself. */
  readonly isIncomplete?: boolean
}
