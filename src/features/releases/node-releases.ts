/** Answers the managers' requests about releases, and sends them if this node is a manager. */
import { SwarmError, isSwarmError, preconditionError } from '../../base/errors.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { isDigest } from '../../image/oci/digest.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { Release } from '../../trust/tuf/releases.ts'
import type { ReleaseMethod } from './methods.ts'
import type { NodeUpgrade } from './node-upgrade.ts'
import { decodeReleaseBody, type NodeStatus, type SwitchRequest } from './protocol.ts'

/** A slow board needs this long to copy the new executable. */
const WORK_TIMEOUT_MS = 120_000

export type TrialOptions = Pick<SwitchRequest, 'attemptId' | 'timeoutMs' | 'stableMs'>

type Member = Pick<SwarmMember, 'nodeId' | 'store' | 'mesh' | 'proofs'>

interface Components {
  readonly upgrade: NodeUpgrade
  /** @throws NOT_SWARM_MEMBER */
  readonly member: () => Member
}

/** Each request also works for this node. It throws UNAVAILABLE or TIMED_OUT for an offline one. */
export class NodeReleases {
  readonly upgrade: NodeUpgrade
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
    this.upgrade = components.upgrade
  }

  /** @throws PERMISSION_DENIED unless the request comes from a manager */
  async handle(method: ReleaseMethod, body: unknown, from: string): Promise<NodeStatus> {
    // A stale replica does not know who has been promoted, so a certificate counts too.
    const { proofs } = this.#components.member()
    if (proofs.isManager(from) || (await proofs.prove(from))) return await this.#run(method, body)
    throw new SwarmError('PERMISSION_DENIED', `node ${from} is not a manager`)
  }

  async status(nodeId: string, signal?: AbortSignal): Promise<NodeStatus> {
    try {
      return await this.#request(nodeId, 'release.status', {}, signal)
    } catch (error) {
      const description = this.#components.member().store.get('nodes', nodeId)?.description
      if (!isSwarmError(error, 'UNIMPLEMENTED') || description === undefined) throw error
      const version = description.engineVersion
      const obstacle = `Skein ${version} cannot upgrade itself; use skein machine upgrade`
      return { version, architecture: 'unknown', obstacle, stored: [] }
    }
  }

  /** Has a node verify a release, and fetch it in the background. @throws FAILED_PRECONDITION */
  async prepare(nodeId: string, release: Release, signal?: AbortSignal): Promise<NodeStatus> {
    return await this.#request(nodeId, 'release.prepare', this.#withMetadata(release), signal)
  }

  /**
   * Has a node restart with a release that it has fetched. If the response is lost, the status
   * shows whether the trial began. @throws FAILED_PRECONDITION, STORAGE_FULL
   */
  async switchTo(
    nodeId: string,
    release: Release,
    trial: TrialOptions,
    signal?: AbortSignal,
  ): Promise<NodeStatus> {
    const body = { ...this.#withMetadata(release), ...trial }
    return await this.#request(nodeId, 'release.switch', body, signal)
  }

  /** Fetches these executables in the background, and keeps them until the next call. */
  async keep(digests: readonly string[]): Promise<void> {
    const store = await this.upgrade.store()
    store.keep(digests.filter(isDigest))
  }

  async has(digest: string): Promise<boolean> {
    return isDigest(digest) && (await this.upgrade.store()).files.has(digest)
  }

  #withMetadata({ version, digests }: Release): object {
    const metadata = this.#components.member().store.get('trust', TRUST_REPOSITORY_ID)?.files
    if (metadata !== undefined) return { version, digests, metadata }
    throw preconditionError(
      `release ${version} is not signed, because the swarm has no trust repository`,
    )
  }

  async #request(
    nodeId: string,
    method: ReleaseMethod,
    body: object,
    signal: AbortSignal | undefined,
  ): Promise<NodeStatus> {
    const member = this.#components.member()
    if (nodeId === member.nodeId) return await this.#run(method, body)
    const options = {
      ...(signal && { signal }),
      ...(method !== 'release.status' && { timeoutMs: WORK_TIMEOUT_MS }),
    }
    return decodeReleaseBody('status', await member.mesh.request(nodeId, method, body, options))
  }

  #run(method: ReleaseMethod, body: unknown): Promise<NodeStatus> {
    if (method === 'release.status') return this.upgrade.status()
    return method === 'release.prepare'
      ? this.upgrade.prepare(decodeReleaseBody('prepareRequest', body))
      : this.upgrade.switchTo(decodeReleaseBody('switchRequest', body))
  }
}
