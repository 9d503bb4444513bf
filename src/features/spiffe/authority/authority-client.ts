/** Requests identities from the managers, on any node. It loads no code for signing. */
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import { readAuthority } from '../../../store/spiffe-authority.ts'
import type { StoreView } from '../../../store/view.ts'
import { untilStore } from '../../../store/until-store.ts'
import { isIssuedBy, readTrustBundle } from '../trust-bundle.ts'
import { JWT_METHOD, X509_METHOD } from '../methods.ts'
import type { JwtResponse, JwtRequest, X509Response, X509Request } from '../methods.ts'
import type { Loopback } from '../../../mesh/loopback.ts'
import type { MeshMethod } from '../../../base/mesh-method.ts'

/** Covers the manager's wait for its replica and for other managers' clocks. */
const REQUEST_TIMEOUT_MS = 7_000

/** How long to wait for this replica to receive the root that signed a certificate. */
const CATCH_UP_MS = 3_000

export interface ClientComponents {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'peer'>
  /** Sends a request to a manager, which may be this node. */
  readonly request: Loopback['request']
  readonly clock: Clock
}

export class AuthorityClient {
  readonly #components: ClientComponents
  readonly #nodeId: string
  /** The manager that answered last. It is tried first, unless this node is a manager. */
  #preferredId: string | undefined

  constructor(components: ClientComponents, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
  }

  /** Returns a certificate from a root in this node's bundle. @throws SwarmError */
  async x509(request: X509Request, signal?: AbortSignal): Promise<X509Response> {
    const { store } = this.#components
    const { version, ...response } = await this.#ask(X509_METHOD, request, signal)
    await untilStore(this.#components, CATCH_UP_MS, () => store.index >= version)
    const { roots = [] } = readTrustBundle(store) ?? {}
    if (roots.some((root) => isIssuedBy(response.certificate, root))) return response
    const message = "identity: the new certificate's root is not in this node's trust bundle"
    throw new SwarmError('UNAVAILABLE', message)
  }

  async jwt(request: JwtRequest, signal?: AbortSignal): Promise<JwtResponse> {
    const { spiffeId, token } = await this.#ask(JWT_METHOD, request, signal)
    return { spiffeId, token }
  }

  /** Tries each reachable manager, because their replicas may differ. Throws the first error. */
  async #ask<In extends object, Out>(
    method: MeshMethod<In, Out>,
    body: In,
    signal: AbortSignal | undefined,
  ): Promise<Out> {
    const { store, request } = this.#components
    const options = { timeoutMs: REQUEST_TIMEOUT_MS, ...(signal && { signal }) }
    let failure: SwarmError | undefined
    for (const id of this.#managers()) {
      try {
        const version = readAuthority(store)?.meta.version ?? 0
        const answer = await request(id, method, { ...body, version }, options)
        this.#preferredId = id
        return answer
      } catch (error) {
        if (!isSwarmError(error) || signal?.aborted === true) throw error
        if (error.code === 'INVALID_ARGUMENT') throw error
        failure ??= error
      }
    }
    throw failure ?? new SwarmError('UNAVAILABLE', 'identity: no manager is reachable')
  }

  /** Returns the reachable managers, in the order in which to try them. */
  #managers(): readonly string[] {
    const { store, mesh } = this.#components
    const rank = (id: string): number => {
      if (id === this.#nodeId) return -2
      return id === this.#preferredId ? -1 : (mesh.peer(id)?.rttMs ?? REQUEST_TIMEOUT_MS)
    }
    return store
      .list('nodes')
      .flatMap(({ id, spec }) => (spec.Role === 'manager' ? [id] : []))
      .filter((id) => id === this.#nodeId || mesh.peer(id)?.reachable === true)
      .toSorted((a, b) => rank(a) - rank(b))
  }
}
