/** Answers the managers' requests about releases, and sends them if this node is a manager. */
import { isSwarmError, preconditionError } from '../../base/errors.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { isDigest } from '../../image/oci/digest.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { Release } from '../../trust/tuf/releases.ts'
import type { NodeUpgrade } from './node-upgrade.ts'
import {
  PREPARE_METHOD,
  STATUS_METHOD,
  SWITCH_METHOD,
  type NodeStatus,
  type SwitchRequest,
} from './methods.ts'
import { parseBody } from '../../base/mesh-method.ts'

/** A slow board needs this long to copy the new executable. */
const WORK_TIMEOUT_MS = 120_000

export type TrialOptions = Pick<SwitchRequest, 'attemptId' | 'timeoutMs' | 'stableMs'>

type Member = Pick<SwarmMember, 'nodeId' | 'store' | 'mesh'>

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

  /** @throws NOT_SWARM_MEMBER while the daemon starts or stops, so that the caller retries */
  activeUpgrade(): NodeUpgrade {
    this.#components.member()
    return this.upgrade
  }

  async status(nodeId: string, signal?: AbortSignal): Promise<NodeStatus> {
    try {
      if (this.#isSelf(nodeId)) return await this.upgrade.status()
      return await this.#components
        .member()
        .mesh.request(nodeId, STATUS_METHOD, {}, signal && { signal })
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
    const body = parseBody(PREPARE_METHOD.request, this.#withMetadata(release), 'the release')
    if (this.#isSelf(nodeId)) return await this.upgrade.prepare(body)
    return await this.#components
      .member()
      .mesh.request(nodeId, PREPARE_METHOD, body, workOptions(signal))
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
    const fields = { ...this.#withMetadata(release), ...trial }
    const body = parseBody(SWITCH_METHOD.request, fields, 'the release')
    if (this.#isSelf(nodeId)) return await this.upgrade.switchTo(body)
    return await this.#components
      .member()
      .mesh.request(nodeId, SWITCH_METHOD, body, workOptions(signal))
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

  #isSelf(nodeId: string): boolean {
    return nodeId === this.#components.member().nodeId
  }
}

function workOptions(signal: AbortSignal | undefined) {
  return { ...(signal && { signal }), timeoutMs: WORK_TIMEOUT_MS }
}
