/** Reads the trust bundle from the replica. It changes with the `identityAuthority` table. */
import { X509Certificate, type KeyObject } from 'node:crypto'
import { readAuthority, signerOf, tokenJwk } from '../../store/spiffe-authority.ts'
import type { StoreView } from '../../store/view.ts'

/** The keys that verify the swarm's identities. Every node reads them from its replica. */
export interface TrustBundle {
  readonly trustDomain: string
  /** The DER-encoded root certificates that are trusted. The one that signs is last. */
  readonly roots: readonly Uint8Array[]
  /** The public keys for tokens, as a JWKS document. */
  readonly jwks: string
}

/** Returns undefined until the leader has created the authority. */
export function readTrustBundle(store: Pick<StoreView, 'get'>): TrustBundle | undefined {
  const authority = readAuthority(store)
  const signer = authority && signerOf(authority)
  if (authority === undefined || signer === undefined) return undefined
  const roots = [...authority.roots.filter((root) => root !== signer), signer]
  return {
    trustDomain: authority.spec.trustDomain,
    roots: roots.map(({ certificate }) => certificate),
    jwks: JSON.stringify({ keys: roots.map(tokenJwk) }),
  }
}

/** Checks the signature of a certificate, but not its dates. Both arguments are DER-encoded. */
export function isIssuedBy(certificate: Uint8Array, root: Uint8Array): boolean {
  const issuerKey = rootKey(root)
  return issuerKey !== undefined && new X509Certificate(certificate).verify(issuerKey)
}

/** Returns undefined for a malformed root, which must not make a renewal timer throw. */
function rootKey(root: Uint8Array): KeyObject | undefined {
  try {
    return new X509Certificate(root).publicKey
  } catch {
    return undefined
  }
}
