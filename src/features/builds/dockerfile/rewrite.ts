/**
 * Writes the Dockerfile that Buildah runs. It has only the stages that the build needs, and refers
 * to images by their IDs in Buildah's storage, so Buildah never has a name to look up.
 */
import { assert } from '../../../base/assert.ts'
import { keyedArguments, withCacheKey } from './cache-keys.ts'
import { dockerfileError, formatDockerfile, type Instruction } from './instructions.ts'
import { formatMount, type Mount } from './mounts.ts'
import { mayDownload } from './stages.ts'
import type { BuildPlan, Source, Stage, Step, StepInput } from './stages.ts'

interface RewriteInputs {
  /** The ID of every image that the plan refers to. */
  readonly imageIds: ReadonlyMap<Source, string>
  /** Differs for every build. */
  readonly buildId: string
  /** Resolves the links in a path of the context, which Buildah 1.28 would follow on the host. */
  readonly findInContext: (path: string) => Promise<string | undefined>
  /** Returns a hash of the files at a path in the context. */
  readonly hashContext: (path: string) => Promise<string>
}

export async function rewriteDockerfile(plan: BuildPlan, inputs: RewriteInputs): Promise<string> {
  const instructions = [...plan.preamble]
  const nameOf = (source: Source): string => {
    if (source.type === 'scratch') return 'scratch'
    const name =
      source.type === 'stage' ? stageName(source.stage, plan) : inputs.imageIds.get(source)
    assert(name !== undefined, 'every image has been resolved')
    return name
  }
  const rewriteInput = async ({ source, mount }: StepInput, line: number): Promise<string> => {
    const from = source === undefined ? [] : [['from', nameOf(source)] as const]
    if (mount === undefined) return `--${from.flat().join('=')}`
    const options = new Map([...mount, ...from])
    if (mount.get('type') !== 'bind' || source?.type === 'image') return formatMount(options, line)
    if (source === undefined) {
      const written = mount.get('source') ?? '.'
      const path = await inputs.findInContext(written)
      if (path === undefined) {
        throw dockerfileError(line, `cannot mount "${written}": not found in the build context`)
      }
      return keyedMount(options.set('source', path), line, await inputs.hashContext(path))
    }
    // The files of a stage are not known yet, so the key covers all that can affect them.
    const earlier = formatDockerfile({ escape: plan.escape, instructions })
    const downloads = mayDownload(instructions) ? inputs.buildId : ''
    const key = [earlier, downloads, [...plan.args], await inputs.hashContext('.')]
    return keyedMount(options, line, key)
  }
  for (const stage of plan.stages) {
    instructions.push({
      ...stage.from,
      flags: [],
      rest: `${nameOf(stage.base)} AS ${stageName(stage, plan)}`,
    })
    for (const step of stage.steps) instructions.push(await rewriteStep(step, rewriteInput))
  }
  return formatDockerfile({ escape: plan.escape, instructions })
}

/** The key follows the target, because Buildah 1.39 reads `source` and `from` unexpanded. */
function keyedMount(mount: Mount, line: number, inputs: unknown): string {
  const others = [...mount].filter(([name]) => name !== 'target')
  const ordered = new Map([...others, ['target', mount.get('target') ?? '']])
  return withCacheKey(formatMount(ordered, line), inputs)
}

async function rewriteStep(
  step: Step,
  rewriteInput: (input: StepInput, line: number) => Promise<string>,
): Promise<Instruction> {
  const flags: string[] = []
  for (const flag of step.instruction.flags) {
    const input = step.inputs.find((candidate) => candidate.flag === flag)
    flags.push(input === undefined ? flag : await rewriteInput(input, step.instruction.line))
  }
  return { ...step.instruction, flags, rest: keyedArguments(step) }
}

/**
 * Every stage gets a name of its own, because leaving out unused stages changes their numbers. The
 * user's name is kept unless it is ambiguous.
 */
function stageName(stage: Stage, { stages }: BuildPlan): string {
  const { name, index } = stage
  const isShared = stages.some((other) => other !== stage && other.name === name)
  const isUsable = name !== undefined && !isShared && !/^(?:scratch|stage-\d+)$/.test(name)
  return isUsable ? name : `stage-${index}`
}
