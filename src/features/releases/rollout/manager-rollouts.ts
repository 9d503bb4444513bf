/** Plans, starts, shows and cancels a rollout, on whichever manager receives the request. */
import { isDeepStrictEqual } from 'node:util'
import { findNode } from '../../../api/lookup.ts'
import type { RolloutJson, RolloutPlanJson, RolloutRequestJson } from '../api-types.ts'
import { errorText, isSwarmError, preconditionError } from '../../../base/errors.ts'
import { nameList } from '../../../base/wording.ts'
import type { LeaderQuery } from '../../../cluster/leader-query.ts'
import { features, requiredFormat, requiredRelease } from '../../../store/features.ts'
import { ROLLOUT_ID } from '../../../store/tables/release-rollout.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { assertReleaseAccepted } from '../../../trust/tuf/releases.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { isUnfinished, type NodeProgress, type NodeReport, type Rollout } from './node-phase.ts'
import { quorumObstacle, upgradeOrder } from './planner.ts'
import type { RolloutComponents } from './interfaces.ts'
import { afterRequest, isSameRelease, noRolloutError } from './requests.ts'
import { NO_REPORT, rolloutJson, sortedByName, viewNodes } from './swarm-view.ts'
import type { ProgressRequest } from '../methods.ts'

/** Skein's names of the architectures that nodes report. */
const ARCHITECTURES: Readonly<Record<string, string>> = { x86_64: 'x64', aarch64: 'arm64' }

/** Proposes changes on behalf of the requester. */
interface RolloutWriter {
  readonly change: (derive: () => readonly Action[]) => Promise<void>
}

interface Components extends RolloutComponents {
  readonly leader: Pick<LeaderQuery<RolloutJson, ProgressRequest>, 'fetch'>
}

export class ManagerRollouts {
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
  }

  /** Resolves to undefined if the swarm has never had a rollout. */
  async progress(signal: AbortSignal): Promise<RolloutJson | undefined> {
    const { member, leader } = this.#components
    const live = this.#current() && (await leader.fetch(signal, undefined))
    const rollout = this.#current()
    if (live !== undefined || rollout === undefined) return live
    const nodes = sortedByName(viewNodes(member, rollout, () => NO_REPORT))
    const leaderId = member.raft.leader
    const waiting = leaderId === undefined ? 'waiting for the manager to reach a leader' : ''
    return rolloutJson(rollout, nodes, { leaderId, waiting })
  }

  /** Changes nothing. @throws whatever `start` would refuse the request with */
  async plan(request: RolloutRequestJson, signal: AbortSignal): Promise<RolloutPlanJson> {
    const { member } = this.#components
    const { current, rollout, isContinued } = this.#resolve(request)
    const reports = await this.#survey(signal)
    const nodes = viewNodes(member, rollout, (id) => reports.get(id) ?? NO_REPORT)
    const hasWork = nodes.some((node) => isUnfinished(node) || node.phase === 'offline')
    const changes = isContinued ? !isDeepStrictEqual(current, rollout) : hasWork
    const leaderId = member.raft.leader ?? ''
    const order = upgradeOrder({ nodes, leaderId })
    const others = sortedByName(nodes.filter((node) => !isUnfinished(node)))
    return {
      Changes: changes,
      Exists: isContinued,
      Uploads: changes || (isContinued && hasWork) ? await this.#missing(rollout) : [],
      Warnings: this.#warnings(nodes, order),
      Rollout: rolloutJson(rollout, [...order, ...others], { leaderId }),
    }
  }

  /** @throws FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND */
  async start(
    request: RolloutRequestJson,
    writer: RolloutWriter,
    signal: AbortSignal,
  ): Promise<void> {
    const { current, rollout } = this.#resolve(request)
    const missing = isDeepStrictEqual(current, rollout) ? [] : await this.#missing(rollout)
    const unsent = missing.filter((name) => request.Release?.Digests[name] !== undefined)
    if (unsent.length > 0) {
      const message = `the executable for linux-${unsent[0]} has not been uploaded to this manager`
      throw preconditionError(message)
    }
    await writer.change(() => this.#write(this.#resolve(request).rollout))
    await this.#components.leader.fetch(signal, { recheck: true })
  }

  async cancel(writer: RolloutWriter): Promise<void> {
    await writer.change(() => {
      const current = this.#current()
      if (current === undefined) throw noRolloutError()
      const { failure: _failure, ...rest } = current
      return this.#write({ ...rest, state: 'cancelled' })
    })
  }

  #current(): Rollout | undefined {
    const stored = this.#components.member.store.get('releaseRollouts', ROLLOUT_ID)
    if (stored === undefined) return undefined
    const { meta: _meta, ...rollout } = stored
    return rollout
  }

  #write(object: Rollout): readonly Action[] {
    const table = 'releaseRollouts'
    const stored = this.#components.member.store.get(table, ROLLOUT_ID)
    if (stored === undefined) return [{ type: 'create', table, object }]
    if (isDeepStrictEqual(this.#current(), object)) return []
    return [{ type: 'update', table, object, version: stored.meta.version }]
  }

  /** Checks a request, and returns the record before and after it. */
  #resolve(request: RolloutRequestJson) {
    const { store } = this.#components.member
    this.#assertSupported()
    const { Release: release, Skip: skip = [] } = request
    if (release !== undefined) this.#assertAccepted(release.Version, release.Digests)
    const current = this.#current()
    const rollout = afterRequest(current, {
      ...request,
      Release: release && { ...release, Digests: this.#usedDigests(release.Digests) },
      Skip: skip.map((reference) => findNode(store, reference).id),
    })
    if (request.Retry === true) this.#assertAccepted(rollout.version, rollout.digests)
    const isOpen = current !== undefined && current.state !== 'cancelled'
    const isContinued = isOpen && (release === undefined || isSameRelease(current, release))
    return { current, rollout, isContinued }
  }

  #assertSupported(): void {
    const { store, formats } = this.#components.member
    if (features(store).releaseRollouts) return
    const lacking = formats.lacking(requiredFormat('releaseRollouts')).join(', ')
    throw preconditionError(
      `upgrading through the mesh needs Skein ${requiredRelease('releaseRollouts')} or later on ` +
        `every node: ${lacking || 'the last node has only just been upgraded'}; upgrade them ` +
        'with skein machine upgrade, or continue without them: skein swarm upgrade --force',
    )
  }

  #assertAccepted(version: string, digests: Rollout['digests']): void {
    const { member, clock } = this.#components
    const options = { nowMs: clock.wallMs(), runningVersion: packageVersion() }
    assertReleaseAccepted(member.store, { version, digests }, options)
  }

  /** Leaves out the executables that no node could run, so that they are not transferred. */
  #usedDigests(digests: Readonly<Record<string, string>>): Record<string, string> {
    const nodes = this.#components.member.store.list('nodes')
    const used = nodes.map(({ description }) => ARCHITECTURES[description.platform.architecture])
    return Object.fromEntries(Object.entries(digests).filter(([name]) => used.includes(name)))
  }

  async #missing({ digests }: Rollout): Promise<readonly string[]> {
    const missing: string[] = []
    for (const [architecture, digest] of Object.entries(digests)) {
      if (!(await this.#components.releases.has(digest))) missing.push(architecture)
    }
    return missing
  }

  /** Asks every linked node for its status. */
  async #survey(signal: AbortSignal): Promise<ReadonlyMap<string, NodeReport>> {
    const { member, releases } = this.#components
    const ask = async (id: string): Promise<NodeReport> => {
      if (id !== member.nodeId && member.mesh.peer(id)?.reachable !== true) return NO_REPORT
      try {
        return { ...NO_REPORT, status: await releases.status(id, signal) }
      } catch (error) {
        if (!isSwarmError(error)) throw error
        const isOffline = error.code === 'UNAVAILABLE' || error.code === 'TIMED_OUT'
        return isOffline ? NO_REPORT : { ...NO_REPORT, problem: errorText(error) }
      }
    }
    const ids = member.store.list('nodes').map(({ id }) => id)
    return new Map(await Promise.all(ids.map(async (id) => [id, await ask(id)] as const)))
  }

  #warnings(nodes: readonly NodeProgress[], order: readonly NodeProgress[]): readonly string[] {
    const { store } = this.#components.member
    const voters = nodes.filter(({ isVoter }) => isVoter).length
    const restarted = order.filter(({ isVoter }) => isVoter)
    const obstacle = restarted
      .map((node) => quorumObstacle({ nodes, areVotersChanging: false }, node))
      .find((text) => text !== undefined)
    const leased = order
      .flatMap(({ id }) => store.find('tasks', 'nodeId', id))
      .filter(({ partition, desiredState }) => partition && desiredState === 'running')
      .map(({ serviceName }) => serviceName)
    return [
      restarted.length > 0 &&
        voters <= 2 &&
        `with ${voters === 1 ? 'one manager' : 'two managers'}, the swarm has no quorum while a ` +
          'manager restarts; containers keep running, but changes wait',
      obstacle !== undefined && `the rollout will have to wait: ${obstacle}`,
      leased.length > 0 &&
        `tasks of ${nameList([...new Set(leased)])} have a partition contract, and are stopped ` +
          'if a restart or a failed trial outlasts their lease',
    ].filter((text) => text !== false)
  }
}
