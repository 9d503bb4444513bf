/** The part of a daemon's start-up that runs only if its release is on trial. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { FormatLimit } from '../../cluster/upgrade/format-limit.ts'
import type { FeatureNode } from '../../daemon/feature.ts'
import { findTrialProblem } from './daemon-health.ts'
import type { ReleaseParts } from './open-releases.ts'
import { confirmWhenHealthy } from './trial-monitor.ts'
import { readTrialPlan } from './trial-plan.ts'

interface RunningTrial {
  readonly limit: FormatLimit | undefined
  /** Call this once the API is listening. Resolves to whether the release was confirmed. */
  run(): Promise<boolean>
}

/** Must be called before the membership is resumed. Returns undefined if the trial has ended. */
export async function resumeTrial(
  node: FeatureNode,
  parts: ReleaseParts,
): Promise<RunningTrial | undefined> {
  const installation = await parts.installation.get()
  const trial = await installation.trial()
  if (trial?.state !== 'running') return undefined
  await installation.noteProblem('it did not finish starting')
  const plan = await readTrialPlan(node.base.log, parts.directory, trial.attemptId)
  const limit = plan && new FormatLimit(plan.format)
  const context = { plan, limit, socketPath: node.options.socketPath }
  const findProblem = (signal: AbortSignal) => findTrialProblem(node, context, signal)
  const components = { ...node.base, installation, findProblem }
  return {
    limit,
    async run() {
      if (!(await confirmWhenHealthy(components, parts.signal, plan?.stableMs))) return false
      limit?.lift()
      if (plan) await rm(join(parts.directory, plan.staged), { force: true })
      return true
    },
  }
}
