/** The requests that a node sends to a manager for the identities of its tasks. */

export const X509_METHOD = 'identity.x509'
export const JWT_METHOD = 'identity.jwt'

/** Managers ask each other for their wall time, and nodes whether they have followed a rotation. */
export const CLOCK_METHOD = 'identity.clock'
export const PROGRESS_METHOD = 'identity.progress'

/** The private key is generated on the node, and never leaves it. */
export interface X509Request {
  /** A task of the sender. The manager derives the identity from it. */
  readonly taskId: string
  /** An ECDSA P-256 key, as a DER-encoded SubjectPublicKeyInfo. */
  readonly publicKey: Uint8Array
}

export interface X509Response {
  readonly spiffeId: string
  /** DER-encoded. */
  readonly certificate: Uint8Array
  /** The certificate's remaining lifetime, so that renewal does not depend on the node's clock. */
  readonly lifetimeMs: number
  /** Whether no manager's clock has been set, so the certificate may expire too early. */
  readonly isExpiryGuessed: boolean
}

export interface JwtRequest {
  readonly taskId: string
  readonly audience: readonly string[]
}

export interface JwtResponse {
  readonly spiffeId: string
  readonly token: string
}

/** What verifies the swarm's identities. Every node reads it from its replica. */
export interface TrustBundle {
  readonly trustDomain: string
  /** The DER-encoded root certificates that are trusted. The one that signs is last. */
  readonly roots: readonly Uint8Array[]
  /** The public keys for tokens, as a JWKS document. */
  readonly jwks: string
}

/** A node's access to the managers that sign identities. */
export interface Authority {
  /** The certificate is issued by a root in this node's bundle. @throws SwarmError */
  x509(request: X509Request, signal?: AbortSignal): Promise<X509Response>
  /** @throws SwarmError */
  jwt(request: JwtRequest, signal?: AbortSignal): Promise<JwtResponse>
  /**
   * Registers the function that lists the DER-encoded certificates that this node's tasks use. A
   * rotation keeps the old root until they have all been replaced.
   */
  trackCertificates(list: () => readonly Uint8Array[]): void
}
