/**
 * Connects `authority/` to the mesh. It loads the client when a task needs an identity,
 * the issuer when a manager is asked for one, and the rotation on a leader whose swarm uses them.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Mesh } from '../../mesh/ports.ts'
import type { AuthorityClient } from './authority/authority-client.ts'
import type { Issuer } from './authority/issuer.ts'
import type { Rotation } from './authority/rotation.ts'
import { CLOCK_METHOD, JWT_METHOD, PROGRESS_METHOD, X509_METHOD } from './protocol.ts'
import type { Authority, JwtRequest, JwtResponse, X509Request, X509Response } from './protocol.ts'
import { readAuthority } from '../../store/spiffe-authority.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Change } from '../../store/view.ts'

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

type Handler = (body: unknown, from: string) => Promise<unknown>

const loadProgress = () => import('./authority/rotation-progress.ts')

export class LazyAuthority implements Authority {
  readonly #member: SwarmMember
  readonly #client: Lazy<AuthorityClient>
  readonly #issuer: Lazy<Issuer>
  readonly #rotationTask: LatestTask<boolean>
  readonly #subscriptions: readonly (() => void)[]
  readonly #handlers = new Map<string, Handler>([
    [X509_METHOD, async (body, from) => await (await this.#managerIssuer()).x509(body, from)],
    [JWT_METHOD, async (body, from) => await (await this.#managerIssuer()).jwt(body, from)],
    [PROGRESS_METHOD, (body, from) => this.#onProgressRequest(body, from)],
  ])
  #rotation: Rotation | undefined
  #certificates: () => readonly Uint8Array[] = () => []

  constructor({ clock, random, log }: Components, member: SwarmMember) {
    const { nodeId, store, mesh, raft, proposer, keys, sealedSpecs } = member
    const shared = { store, mesh, clock, request: this.#request }
    this.#member = member
    this.#client = new Lazy(async () => {
      const { AuthorityClient } = await import('./authority/authority-client.ts')
      return new AuthorityClient(shared, nodeId)
    })
    this.#issuer = new Lazy(async () => {
      const { Issuer } = await import('./authority/issuer.ts')
      return new Issuer({ ...shared, sealedSpecs })
    })
    const switchRotation = async (isNeeded: boolean): Promise<void> => {
      if (isNeeded) {
        const { Rotation } = await import('./authority/rotation.ts')
        this.#rotation ??= new Rotation({ ...shared, proposer, keys, random, log }, nodeId)
        this.#rotation.wake()
      } else {
        await this.#rotation?.stop()
        this.#rotation = undefined
      }
    }
    this.#rotationTask = new LatestTask(switchRotation, (error) =>
      log.error({ err: error }, 'could not start or stop the identity rotation'),
    )
    for (const [method, handler] of this.#handlers) mesh.handle(method, handler)
    mesh.handle(CLOCK_METHOD, (_body, from) => {
      this.#assertManager(from)
      return Promise.resolve(clock.wallMs())
    })
    this.#subscriptions = [
      raft.onLeadership(() => this.#updateRotation()),
      store.onCommit((commit) => {
        if (commit.type === 'restored' || commit.changes.some(isRelevant)) this.#updateRotation()
      }),
    ]
    this.#updateRotation()
  }

  async x509(request: X509Request, signal?: AbortSignal): Promise<X509Response> {
    return await (await this.#client.get()).x509(request, signal)
  }

  async jwt(request: JwtRequest, signal?: AbortSignal): Promise<JwtResponse> {
    return await (await this.#client.get()).jwt(request, signal)
  }

  trackCertificates(list: () => readonly Uint8Array[]): void {
    this.#certificates = list
  }

  /** Returns the IDs of the nodes that a rotation is waiting for. Managers only. */
  async laggingNodes(): Promise<readonly string[]> {
    const { store } = this.#member
    const { laggingNodes, nodesWithIdentities } = await loadProgress()
    return await laggingNodes({ store, request: this.#request }, nodesWithIdentities(store))
  }

  async close(): Promise<void> {
    for (const unsubscribe of this.#subscriptions) unsubscribe()
    this.#rotationTask.request(false)
    await this.#rotationTask.settled()
  }

  /** The mesh does not deliver a node's requests to itself. */
  readonly #request: Mesh['request'] = (to, method, body, options) => {
    const { nodeId, mesh } = this.#member
    const handler = to === nodeId ? this.#handlers.get(method) : undefined
    return handler === undefined ? mesh.request(to, method, body, options) : handler(body, nodeId)
  }

  #managerIssuer(): Promise<Issuer> {
    if (this.#member.role === 'manager') return this.#issuer.get()
    throw new SwarmError('NOT_MANAGER', 'identity: only managers sign identities')
  }

  async #onProgressRequest(body: unknown, from: string): Promise<boolean> {
    this.#assertManager(from)
    const { isUpToDate } = await loadProgress()
    return isUpToDate(this.#member.store, body, this.#certificates())
  }

  #assertManager(nodeId: string): void {
    if (this.#member.store.get('nodes', nodeId)?.spec.Role === 'manager') return
    throw new SwarmError('PERMISSION_DENIED', `node ${nodeId} is not a manager`)
  }

  #updateRotation(): void {
    const { store, raft } = this.#member
    const isUsed = (): boolean =>
      readAuthority(store) !== undefined || store.list('services').some(hasIdentity)
    this.#rotationTask.request(raft.role === 'leader' && isUsed())
  }
}

function isRelevant({ table, after }: Change): boolean {
  return table === 'identityAuthority' || (table === 'services' && hasIdentity(after))
}

function hasIdentity(service: Service | undefined): boolean {
  return service?.spec.TaskTemplate.RunOptions?.identity !== undefined
}
