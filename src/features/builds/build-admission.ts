/** Applies the swarm's admission rules and a deploy key's limits to a build. */
import type { BuildGate, BuildOptions, RunSettings, RunStep } from './interfaces.ts'
import type { BuildPlan } from './dockerfile/stages.ts'
import type { Trait } from '../../policy/admission/traits.ts'
import type { LocalAdmission } from '../../api/admission/local-admission.ts'
import type { KeyLimits } from '../../http/request.ts'

const HOST_NETWORK = { type: 'host-network', subject: "a RUN step on the host's network" } as const

interface Judges {
  readonly admission: LocalAdmission | undefined
  readonly key: KeyLimits | undefined
}

export function buildGate({ admission, key }: Judges, { tags, run }: BuildOptions): BuildGate {
  const workload = { kind: 'build', name: tags[0] ?? '' } as const
  return {
    admitName({ field, reference }) {
      key?.admitImageUse(reference, field)
      return admission?.judgeTraits(workload, [{ type: 'image', field, reference }]) ?? []
    },
    admitImage: async ({ credentials, ...image }) =>
      (await admission?.judgeSignature(workload, image, credentials)) ?? [],
    admitRunSteps: (steps) => admission?.judgeTraits(workload, runStepTraits(run, steps)) ?? [],
  }
}

/** The result includes the RUN steps that ONBUILD adds, from base images and from other stages. */
export function runSteps({ stages }: BuildPlan): RunStep[] {
  return stages
    .flatMap(({ steps }) => steps.map(({ instruction }) => instruction))
    .filter(({ keyword }) => keyword === 'RUN')
    .map(({ line, flags }) => ({ field: `Dockerfile line ${line}`, flags }))
}

/**
 * Derives the traits of a build's RUN steps. The builder never gives them devices, capabilities or
 * files of the node, and `root-user` does not apply because most steps need root.
 */
function runStepTraits(run: RunSettings, steps: readonly RunStep[]): Trait[] {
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
