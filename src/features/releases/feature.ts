/**
 * Upgrades the nodes to signed releases, over the mesh. Nothing else is loaded until a manager
 * asks, the swarm has a rollout or this release is on trial.
 *
 * See docs/internals/features.md#upgrades-through-the-mesh.
 */
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isSea } from 'node:sea'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { LeaderQuery } from '../../cluster/leader-query.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'
import { wasStartedOnTrial } from '../../host/launch-variables.ts'
import { packageVersion } from '../../host/program-files.ts'
import { lazyChannel } from '../../image/peers/channel.ts'
import type { Loop } from '../../store/loops/loop.ts'
import { ROLLOUT_ID, digestsToKeep, isAtLeast } from '../../store/tables/release-rollout.ts'
import { PREPARE_METHOD, PROGRESS_METHOD, STATUS_METHOD, SWITCH_METHOD } from './methods.ts'
import type { NodeReleases } from './node-releases.ts'
import type { ReleaseParts } from './open-releases.ts'
import type { ManagerRollouts } from './rollout/manager-rollouts.ts'
import type { RolloutLoop } from './rollout/rollout-loop.ts'
import type { Uploads } from './uploads.ts'
import type { RolloutMember } from './rollout/interfaces.ts'
import type { NodeUpgrade } from './node-upgrade.ts'
import type { ProgressRequest } from './methods.ts'

export interface ReleaseComponents {
  /** @throws NOT_SWARM_MEMBER */
  readonly rollouts: () => Promise<ManagerRollouts>
  readonly executableUploads: () => Promise<Uploads>
}

export const releases: Feature<ReleaseComponents> = {
  routes: [
    {
      areas: ['skein/executables'],
      load: async () => (await import('./executable-routes.ts')).executableRoutes,
    },
    {
      areas: ['skein/rollout'],
      load: async () => (await import('./routes.ts')).rolloutRoutes,
    },
  ],
  problems: {
    kinds: [
      // The rollout of a release has stopped, for example because a node rolled back. → Run `skein
      // swarm upgrade --status`.
      'upgrade-stopped',
    ],
    isCause: true,
    load: async (store) =>
      store.list('releaseRollouts').length > 0
        ? (await import('./problems.ts')).upgradeProblems
        : () => [],
  },
  async open(node) {
    const stop = new AbortController()
    const parts = lazyParts(node, stop.signal)
    const trial = wasStartedOnTrial()
      ? await (await import('./running-trial.ts')).resumeTrial(node, parts)
      : undefined
    const own = new Lazy(async () =>
      (await import('./open-releases.ts')).openNodeReleases(node, parts),
    )
    const rollouts = node.whileMember((member, running) => serve(node, own, member, running))
    // The files of earlier upgrades are deleted only once this release is known to stay.
    const finishUpgrade = async (): Promise<void> => {
      if (trial !== undefined && !(await trial.run())) return
      if ((await hasLeftovers(parts.directory)) && !stop.signal.aborted)
        await (await parts.openStore()).collect()
    }
    return {
      components: {
        rollouts: () => rollouts().get(),
        executableUploads: async () => (await (await own.get()).upgrade.store()).uploads,
      },
      formatLimit: trial?.limit,
      onListening() {
        const done = finishUpgrade().catch((error: unknown) =>
          node.base.log.error({ err: error }, 'could not finish an upgrade'),
        )
        node.started.defer(async () => {
          stop.abort(new SwarmError('SHUTTING_DOWN', 'release: the daemon is stopping'))
          await done
        })
      },
    }
  },
}

function lazyParts(
  { base, options, engine, started }: FeatureNode,
  signal: AbortSignal,
): ReleaseParts {
  const { diskSpace } = engine
  const directory = join(options.dataDirectory, 'executables')
  const store = lazyChannel(engine.imagePeers, 'release', async (peers) => {
    const { ReleaseStore } = await import('./release-store.ts')
    // Unlike its path, this is still the running file after the executable has been replaced.
    const runningPath = isSea() ? '/proc/self/exe' : undefined
    return await ReleaseStore.open({ ...base, peers }, { directory, runningPath, diskSpace })
  })
  started.defer(async () => await (await store.peek())?.[Symbol.asyncDispose]())
  return {
    directory,
    signal,
    installation: new Lazy(async () =>
      (await import('../../setup/trials/local-installation.ts')).openInstallation(),
    ),
    async openStore() {
      signal.throwIfAborted()
      return await store.get()
    },
  }
}

/** Adds a member's mesh methods and loops. */
function serve(
  { base }: FeatureNode,
  own: Lazy<NodeReleases>,
  member: SwarmMember,
  running: AsyncDisposableStack,
): Lazy<ManagerRollouts> {
  const { mesh, raft, loops, nodeId } = member
  serveUpgrade(mesh, async () => (await own.get()).activeUpgrade())
  running.use(loops.add(keepLoop(member, own)))
  const components = async () => ({ ...base, member, releases: await own.get() })
  const rollout = running.use(
    loops.add(
      rolloutLoop(member, async (context) => {
        const { RolloutLoop } = await import('./rollout/rollout-loop.ts')
        return new RolloutLoop(await components(), context)
      }),
    ),
  )
  const leader = new LeaderQuery({ mesh, raft, log: base.log }, nodeId, {
    method: PROGRESS_METHOD,
    answer: (request: ProgressRequest) => {
      if (request?.recheck === true) rollout.body?.recheck()
      return rollout.body?.progress()
    },
  })
  return new Lazy(async () => {
    const { ManagerRollouts } = await import('./rollout/manager-rollouts.ts')
    return new ManagerRollouts({ ...(await components()), leader })
  })
}

export function serveUpgrade(mesh: SwarmMember['mesh'], load: () => Promise<NodeUpgrade>): void {
  mesh.handle(STATUS_METHOD, async () => (await load()).status())
  mesh.handle(PREPARE_METHOD, async (request) => (await load()).prepare(request))
  mesh.handle(SWITCH_METHOD, async (request) => (await load()).switchTo(request))
}

export function rolloutLoop(
  member: RolloutMember,
  load: Loop<RolloutLoop>['load'],
): Loop<RolloutLoop> {
  return {
    name: 'release rollout',
    runsOn: 'leader',
    wakesOn: ['releaseRollouts', 'nodes', 'trust'],
    subscribe: (wake) => member.mesh.onPeer(wake),
    // A node's attempt has a deadline, so a failed step is retried soon.
    backoff: { minMs: 100, maxMs: 500 },
    // The body remembers why nodes could not be upgraded, so it stays for the whole term.
    isNeeded: (isRunning) => isRunning || hasWork(member),
    load,
  }
}

function hasWork({ store, formats }: RolloutMember): boolean {
  const rollout = store.get('releaseRollouts', ROLLOUT_ID)
  if (rollout === undefined) return false
  if (rollout.turn !== undefined || (rollout.unconfirmed ?? []).length > 0) return true
  if (rollout.state !== 'succeeded') return rollout.state !== 'cancelled'
  return store.list('nodes').some(({ id, description }) => {
    return !isAtLeast(description.engineVersion, rollout.version) || formats.isBehind(id)
  })
}

/** Every manager keeps the executables, since it may be the leader when a node returns or joins. */
function keepLoop(member: SwarmMember, own: Lazy<NodeReleases>): Loop {
  let kept = ''
  const wanted = (): readonly string[] => {
    const rollout = member.store.get('releaseRollouts', ROLLOUT_ID)
    return rollout && member.role === 'manager' ? digestsToKeep(rollout, packageVersion()) : []
  }
  return {
    name: 'release storage',
    // A demoted manager must stop keeping them.
    runsOn: 'all',
    wakesOn: ({ table, id }) => table === 'releaseRollouts' || id === member.nodeId,
    isNeeded: () => wanted().join() !== kept,
    load: ({ signal }) => ({
      async pass() {
        const digests = wanted()
        // The first call indexes the executable, which must not hold up a shutdown.
        await rejectOnAbort(signal, (await own.get()).keep(digests))
        kept = digests.join()
      },
    }),
  }
}

/** Whether any of the store's subdirectories has an entry. */
async function hasLeftovers(directory: string): Promise<boolean> {
  const paths = await readdir(directory, { recursive: true }).catch(ignoreErrno('ENOENT'))
  return paths?.some((path) => path.includes('/')) ?? false
}
