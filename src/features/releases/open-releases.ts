/** Connects this node's upgrades to the daemon. The first request about a release loads it. */
import type { Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { Installation } from '../../setup/trials/installation.ts'
import { NodeReleases } from './node-releases.ts'
import { NodeUpgrade } from './node-upgrade.ts'
import type { ReleaseStore } from './release-store.ts'
import { hostProblems, lockObstacle } from './daemon-health.ts'
import type { FeatureNode } from '../../daemon/feature.ts'
import type { Lazy } from '../../base/lazy.ts'

/** Time for the response to `release.switch` to leave before the daemon stops. */
const EXIT_DELAY_MS = 100

export interface ReleaseParts {
  readonly directory: string
  readonly installation: Lazy<Installation>
  readonly openStore: () => Promise<ReleaseStore>
  /** Aborts when the daemon stops. */
  readonly signal: AbortSignal
}

export async function openNodeReleases(
  node: FeatureNode,
  { directory, installation, openStore, signal }: ReleaseParts,
): Promise<NodeReleases> {
  const { base, options, swarm } = node
  const member = (): SwarmMember => {
    if (swarm.member !== undefined) return swarm.member
    throw new SwarmError('NOT_SWARM_MEMBER', 'release: this node is not part of a swarm')
  }
  let exitTimer: Timer | undefined
  signal.addEventListener('abort', () => exitTimer?.cancel())
  const upgrade = new NodeUpgrade(
    {
      log: base.log,
      installation: await installation.get(),
      openStore,
      replica: () => ({ store: member().store, isCurrent: swarm.freshness().isCurrent }),
      restartObstacle: () => lockObstacle(node, options),
      failingChecks: () => [...hostProblems(node).keys()],
      exit: () => {
        // A second signal would cut the shutdown short.
        if (signal.aborted) return
        exitTimer ??= base.clock.after(EXIT_DELAY_MS, () => process.kill(process.pid, 'SIGTERM'))
      },
    },
    { directory, version: packageVersion(), architecture: process.arch },
  )
  return new NodeReleases({ upgrade, member })
}
