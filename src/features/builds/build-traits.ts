/**
 * Derives the traits of a build's RUN steps. The builder never gives them devices, capabilities or
 * files of the node, and `root-user` does not apply because most steps need root.
 */
import type { Trait } from '../../policy/admission/traits.ts'
import type { RunSettings, RunStep } from './interfaces.ts'

const HOST_NETWORK = { type: 'host-network', subject: "a RUN step on the host's network" } as const

export function runStepTraits(run: RunSettings, steps: readonly RunStep[]): Trait[] {
  if (steps.length === 0) return []
  const traits = steps.flatMap(({ field, flags }): Trait[] => {
    const chosen = flags.findLast((flag) => /^--["'\\]*network/.test(flag)) ?? '--network=default'
    if (chosen === '--network=none') return []
    if (chosen !== '--network=default') return [{ ...HOST_NETWORK, field }]
    const advice = 'build with --network none'
    return run.network === 'host' ? [{ ...HOST_NETWORK, field: 'networkmode', advice }] : []
  })
  if (run.memoryBytes <= 0) traits.push({ type: 'missing-limit', field: 'memory', limit: 'memory' })
  if (run.cpuQuotaMicroseconds <= 0) {
    traits.push({ type: 'missing-limit', field: 'cpuquota', limit: 'cpus' })
  }
  return traits
}
