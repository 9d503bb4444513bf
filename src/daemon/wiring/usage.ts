/** Measures resource usage for `skein stats` and autoscaling, and starts recording its history. */
import type { ApiComponents } from '../../api/components.ts'
import type { SwarmUsage } from '../../monitoring/usage/interfaces.ts'
import { LocalUsage } from '../../monitoring/usage/local-usage.ts'
import { MeshUsage } from '../../monitoring/usage/mesh-usage.ts'
import { UsageRecorder } from '../../monitoring/usage/recorder.ts'
import type { RunningNode } from './swarm.ts'
import type { Startup } from './startup.ts'

export function openUsage(
  { options, base, started }: Startup,
  { swarm, hooks }: RunningNode,
  { containers, operations }: Pick<ApiComponents, 'containers' | 'operations'>,
): SwarmUsage {
  const local = new LocalUsage({ ...base, containers, operations }, options.dataDirectory)
  const recorder =
    options.statsHistory === false ? undefined : started.use(new UsageRecorder({ ...base, local }))
  const usage = new MeshUsage({ local, history: recorder?.history, member: () => swarm.member })
  hooks.whileMember((member) => usage.serve(member))
  return usage
}
