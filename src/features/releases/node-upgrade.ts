/** This node's side of an upgrade: it verifies a release, fetches it, and restarts on trial. */
import { relative } from 'node:path'
import { errorText, preconditionError, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { compareVersions } from '../../formats/semver.ts'
import type { Digest } from '../../image/oci/digest.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import type { Installation } from '../../setup/trials/installation.ts'
import { STORED_DIGESTS_MAX } from './methods.ts'
import type { NodeStatus, PrepareRequest, SwitchRequest } from './methods.ts'
import type { ReleaseStore } from './release-store.ts'
import { writeTrialPlan } from './trial-plan.ts'
import type { RepositoryFiles } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import { releaseProblem, type Executable } from '../../trust/tuf/releases.ts'
import { readRepository, verifyRepository } from '../../trust/tuf/repository.ts'
import { extendRoots } from '../../trust/tuf/root-chain.ts'
import { revocationReason } from '../../trust/tuf/verify-image.ts'

interface Replica {
  readonly store: Pick<StoreView, 'get'>
  /** Whether the replica is keeping up with a leader. */
  readonly isCurrent: boolean
}

export interface UpgradeComponents {
  readonly log: Logger
  readonly installation: Installation
  readonly openStore: () => Promise<ReleaseStore>
  readonly replica: () => Replica
  /** Returns why the daemon would not rejoin the swarm by itself after a restart. */
  readonly restartObstacle: () => Promise<string | undefined>
  /** Returns the names of the health checks that this daemon fails. */
  readonly failingChecks: () => readonly string[]
  /** Stops the daemon cleanly, once the response has had time to leave. */
  readonly exit: () => void
}

export interface UpgradeOptions {
  readonly directory: string
  readonly version: string
  readonly architecture: string
}

export class NodeUpgrade {
  readonly #components: UpgradeComponents
  readonly #options: UpgradeOptions
  readonly #switches = new SerialQueue()
  /** Set once the store is open. A status must not wait for that. */
  #store: ReleaseStore | undefined
  #openError: string | undefined
  #prepared: { readonly version: string; readonly digest: Digest } | undefined

  constructor(components: UpgradeComponents, options: UpgradeOptions) {
    this.#components = components
    this.#options = options
  }

  async store(): Promise<ReleaseStore> {
    return (this.#store ??= await this.#components.openStore())
  }

  async status(): Promise<NodeStatus> {
    const { version, architecture } = this.#options
    const [obstacle, trial] = [await this.#obstacle(), await this.#components.installation.trial()]
    const prepared = this.#prepared
    const progress = prepared && this.#progress(prepared.digest)
    return {
      version,
      architecture,
      ...(obstacle !== undefined && { obstacle }),
      ...(trial && { trial }),
      ...(prepared && progress && { fetch: { ...prepared, ...progress } }),
      stored: this.#store?.files.indexedLayers().slice(-STORED_DIGESTS_MAX) ?? [],
    }
  }

  /** @throws FAILED_PRECONDITION, INVALID_ARGUMENT */
  async prepare(request: PrepareRequest): Promise<NodeStatus> {
    const digest = await this.#verify(request)
    this.#prepared = { version: request.version, digest }
    this.#openError = undefined
    // Opening the store can take a minute on a slow board.
    this.store().then(
      (store) => store.fetch(digest),
      (error: unknown) => (this.#openError = errorText(error)),
    )
    return await this.status()
  }

  /** Does nothing if the attempt has already begun. @throws FAILED_PRECONDITION, STORAGE_FULL */
  switchTo(request: SwitchRequest): Promise<NodeStatus> {
    return this.#switches.run(async () => {
      const trial = await this.#components.installation.trial()
      if (trial?.attemptId === request.attemptId) return await this.status()
      if (trial?.state === 'running')
        throw preconditionError(`release ${trial.version} is still on trial`)
      await this.#begin(request)
      this.#components.exit()
      return await this.status()
    })
  }

  #progress(digest: Digest): ReturnType<ReleaseStore['progress']> {
    if (this.#store !== undefined) return this.#store.progress(digest)
    const error = this.#openError
    return { state: error === undefined ? 'fetching' : 'failed', fraction: 0, error }
  }

  async #begin(request: SwitchRequest): Promise<void> {
    const { installation, failingChecks, log } = this.#components
    const { version, attemptId, timeoutMs, stableMs } = request
    const { directory } = this.#options
    // The release may have been revoked since it was prepared.
    const digest = await this.#verify(request)
    const { files } = await this.store()
    if (!files.stored().includes(digest)) {
      throw preconditionError(`release ${version} has not arrived on this node yet`)
    }
    const path = files.pathOf(digest)
    const staged = relative(directory, path)
    const plan = { attemptId, staged, format: LATEST_FORMAT, stableMs, excused: failingChecks() }
    await writeTrialPlan(directory, plan)
    await installation.begin({ path, version, attemptId }, timeoutMs)
    log.info({ version, digest }, 'restarting to try a new release')
  }

  /** Returns the digest of the executable for this node. */
  async #verify({ version, digests, metadata }: PrepareRequest): Promise<Digest> {
    const { version: running, architecture } = this.#options
    const order = compareVersions(version, running)
    if (order < 0)
      throw preconditionError(`release ${version} is older than ${running}, which the node runs`)
    if (order === 0) throw preconditionError(`the node already runs release ${running}`)
    const digest = digests[architecture]
    if (digest === undefined) {
      throw preconditionError(`release ${version} has no executable for linux-${architecture}`)
    }
    assertSigned(this.#components.replica(), metadata, { version, architecture, digest })
    const obstacle = await this.#obstacle()
    if (obstacle !== undefined) throw preconditionError(obstacle)
    return digest
  }

  async #obstacle(): Promise<string | undefined> {
    const { installation, restartObstacle } = this.#components
    return (await installation.obstacle()) ?? (await restartObstacle())
  }
}

/**
 * A node's own check of a release, which uses no clock. The request carries the swarm's metadata,
 * because the replica of a node that was offline may be stale, and unable to catch up.
 * @throws FAILED_PRECONDITION, INVALID_ARGUMENT
 */
export function assertSigned(
  { store, isCurrent }: Replica,
  metadata: RepositoryFiles,
  executable: Executable,
): void {
  const known = readRepository(store)
  // A stale node takes its first root from a manager, exactly as it would through the log.
  if (known === undefined && isCurrent) throw preconditionError('this node has no trust repository')
  const roots = chainFrom(known?.files.roots, metadata.roots)
  const offered = verifyRepository({ ...metadata, roots })
  const repository = known !== undefined && known.version >= offered.version ? known : offered
  // A stolen signing key cannot take back a revocation that this node has seen.
  const isRevoked = known && revocationReason(known.catalogue, executable.digest) !== undefined
  const problem = releaseProblem((isRevoked ? known : repository).catalogue, executable)
  if (problem !== undefined) throw preconditionError(problem)
}

function chainFrom(trusted: readonly string[] = [], offered: readonly string[]): string[] {
  try {
    return extendRoots(trusted, offered)
  } catch (cause) {
    throw new SwarmError(
      'FAILED_PRECONDITION',
      "the release's trust root does not descend from the one that this node knows; if the " +
        'repository was reset while the node was offline, use skein machine upgrade',
      { cause },
    )
  }
}
