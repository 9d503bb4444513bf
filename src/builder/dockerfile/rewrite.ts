/**
 * Writes the Dockerfile that Buildah runs. It has only the stages that the build needs, and refers
 * to images by their IDs in Buildah's storage, so Buildah never has a name to look up.
 */
import { assert } from '../../base/assert.ts'
import { keyedArguments, withCacheKey } from './cache-keys.ts'
import { formatDockerfile } from './instructions.ts'
import type { Instruction } from './instructions.ts'
import type { BuildPlan, Source, Stage, Step, StepInput } from './stages.ts'

interface RewriteInputs {
  /** The ID of every image that the plan refers to. */
  readonly imageIds: ReadonlyMap<Source, string>
  /** Returns a hash of the files at a path in the context. */
  readonly hashContext: (path: string) => Promise<string>
}

export async function rewriteDockerfile(plan: BuildPlan, inputs: RewriteInputs): Promise<string> {
  const instructions = [...plan.preamble]
  const nameOf = (source: Source): string => {
    if (source.type === 'scratch') return 'scratch'
    const name = source.type === 'stage' ? stageName(source.stage) : inputs.imageIds.get(source)
    assert(name !== undefined, 'every image has been resolved')
    return name
  }
  const rewriteInput = async ({ source, mount }: StepInput): Promise<string> => {
    const from = source === undefined ? [] : [['from', nameOf(source)] as const]
    if (mount === undefined) return `--${from.flat().join('=')}`
    const flag = `--mount=${formatMount(new Map([...mount, ...from]))}`
    if ((mount.get('type') ?? 'bind') !== 'bind' || source?.type === 'image') return flag
    const path = mount.get('source') ?? mount.get('src') ?? '.'
    if (source === undefined) return withCacheKey(flag, await inputs.hashContext(path))
    // The files of a stage are not known yet, so the key covers all that can affect them.
    const earlier = formatDockerfile({ escape: plan.escape, instructions })
    return withCacheKey(flag, [earlier, [...plan.args], await inputs.hashContext('.')])
  }
  for (const stage of plan.stages) {
    instructions.push({
      ...stage.from,
      flags: [],
      rest: `${nameOf(stage.base)} AS ${stageName(stage)}`,
    })
    for (const step of stage.steps) instructions.push(await rewriteStep(step, rewriteInput))
  }
  return formatDockerfile({ escape: plan.escape, instructions })
}

async function rewriteStep(
  step: Step,
  rewriteInput: (input: StepInput) => Promise<string>,
): Promise<Instruction> {
  const flags: string[] = []
  for (const flag of step.instruction.flags) {
    const input = step.inputs.find((candidate) => candidate.flag === flag)
    flags.push(input === undefined ? flag : await rewriteInput(input))
  }
  return { ...step.instruction, flags, rest: keyedArguments(step) }
}

/** Every stage gets a name, because leaving out unused stages changes their numbers. */
function stageName({ name, index }: Stage): string {
  return name ?? `stage-${index}`
}

function formatMount(options: ReadonlyMap<string, string>): string {
  return [...options].map(([name, value]) => (value === '' ? name : `${name}=${value}`)).join(',')
}
