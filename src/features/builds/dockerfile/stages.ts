/** Finds the stages of a Dockerfile that a build needs, and the images that they refer to. */
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import type { ImageSettings } from '../../../image/interfaces.ts'
import { formatPlatform, parsePlatform, type Platform } from '../../../image/oci/platform.ts'
import { dockerfileError, flagValue, formatInstruction, splitWords } from './instructions.ts'
import { parseTrigger, withHereDocuments } from './instructions.ts'
import type { Dockerfile, Instruction } from './instructions.ts'
import { parseMount, type Mount } from './mounts.ts'
import { initialState, nextState, workingDirectoryOf, type StageState } from './stage-state.ts'
import { expandWord, splitAssignment, type Scope, type Variables } from './variables.ts'
import { withTimeLimit } from '../../../base/time-limit.ts'

/** The build arguments that RUN steps get without an ARG instruction. */
const PROXY_ARG = /^(?:https?|ftp|no|all)_proxy$/i

/** The origin of a stage's files, or of those that a step copies or mounts. */
export type Source =
  | { readonly type: 'scratch' }
  | { readonly type: 'stage'; readonly stage: Stage }
  | { readonly type: 'image'; readonly reference: string; readonly platform: Platform }

/** A `--from` or `--mount` flag. */
export interface StepInput {
  /** Undefined if the flag names neither a stage nor an image. */
  readonly source: Source | undefined
  /** The options of a mount, with variables expanded. Undefined for `--from`. */
  readonly mount: Mount | undefined
}

export interface Step {
  readonly instruction: Instruction
  readonly inputs: readonly StepInput[]
  /** The variables before the step. */
  readonly scope: Scope
  /** The image's settings after the step. */
  readonly settings: ImageSettings
}

export interface Stage {
  readonly index: number
  /** In lower case. */
  readonly name: string | undefined
  readonly from: Instruction
  readonly base: Source
  /** The platform of the programs that RUN steps start. */
  readonly platform: Platform
  /** These start with the ONBUILD instructions of the base, which have the line of FROM. */
  readonly steps: readonly Step[]
  /** The state after the last step. */
  readonly state: StageState
}

export interface BuildPlan {
  /** The platform to build for. */
  readonly platform: Platform
  /** The platform of this node. */
  readonly host: Platform
  /** Whether a base image's settings were unknown. If so, variables may have wrong values. */
  readonly isDraft: boolean
  /** The target stage comes last, and every stage comes after those that it depends on. */
  readonly stages: readonly Stage[]
  /** Proxy settings for RUN steps, as `NAME=VALUE`. They affect neither the cache nor the image. */
  readonly proxies: readonly string[]
  readonly unusedArgs: readonly string[]
}

interface PlanOptions {
  readonly target: string | undefined
  readonly buildArgs: Variables
  readonly platform: Platform
  readonly host: Platform
  /** Returns the settings of a base image, if they are known. */
  readonly settingsOf?: (reference: string, platform: Platform) => ImageSettings | undefined
}

type Position = Pick<Stage, 'index' | 'platform'>

/** The instructions of a stage, before their variables are expanded. */
interface Section {
  readonly name: string | undefined
  readonly from: Instruction
  readonly body: Instruction[]
}

/** @throws INVALID_ARGUMENT */
export function planBuild(dockerfile: Dockerfile, options: PlanOptions): BuildPlan {
  return withTimeLimit('Dockerfile', () => new Planner(dockerfile, options).plan())
}

/** Returns every source of a stage, with the instruction that names it. */
export function sourcesOf(stage: Stage): { source: Source; instruction: Instruction }[] {
  const ofSteps = stage.steps.flatMap(({ instruction, inputs }) =>
    inputs.flatMap(({ source }) => (source === undefined ? [] : [{ source, instruction }])),
  )
  return [{ source: stage.base, instruction: stage.from }, ...ofSteps]
}

/** Returns a stage and the stages that it is based on, the earliest first. */
export function lineageOf(stage: Stage): readonly [Stage, ...Stage[]] {
  return stage.base.type === 'stage' ? [...lineageOf(stage.base.stage), stage] : [stage]
}

class Planner {
  readonly #shared: Pick<Scope, 'escape' | 'expanded'>
  readonly #options: PlanOptions
  readonly #sections: Section[] = []
  /** The variables that FROM can use. */
  readonly #globals: Map<string, string>
  /** The names in the ARG instructions that have been evaluated. */
  readonly #declared = new Set<string>()
  /** The stages that have been needed so far, by index. */
  readonly #stages = new Map<number, Stage>()
  #isDraft = false

  constructor({ escape, instructions }: Dockerfile, options: PlanOptions) {
    this.#shared = { escape, expanded: { length: 0 } }
    this.#options = options
    const last = instructions.findLast(({ keyword }) => keyword === 'FROM')
    this.#globals = new Map([
      ['TARGETSTAGE', options.target ?? (last && parseFrom(last).name) ?? 'default'],
      ...platformArgs('BUILD', options.host),
      ...platformArgs('TARGET', options.platform),
    ])
    for (const [name, value] of options.buildArgs) {
      if (this.#globals.has(name)) this.#globals.set(name, value)
    }
    for (const instruction of instructions) this.#add(instruction)
  }

  plan(): BuildPlan {
    this.#stage(this.#targetIndex())
    const stages = [...this.#stages.values()].toSorted((a, b) => a.index - b.index)
    const { platform, host, buildArgs } = this.#options
    const proxies = [...buildArgs]
      .filter(([name, value]) => PROXY_ARG.test(name) && value !== '')
      .flatMap(([name, value]) => [
        `${name.toUpperCase()}=${value}`,
        `${name.toLowerCase()}=${value}`,
      ])
    const unusedArgs = [...buildArgs.keys()].filter(
      (name) => !PROXY_ARG.test(name) && !this.#declared.has(name),
    )
    return { platform, host, isDraft: this.#isDraft, stages, proxies, unusedArgs }
  }

  #add(instruction: Instruction): void {
    const { keyword, line } = instruction
    const section = this.#sections.at(-1)
    if (keyword === 'ONBUILD') parseTrigger(withHereDocuments(instruction), line)
    if (keyword === 'FROM') this.#sections.push(parseFrom(instruction))
    else if (section !== undefined) section.body.push(instruction)
    else if (keyword !== 'ARG') throw dockerfileError(line, `${keyword} must come after FROM`)
    else this.#declareArgs(instruction, this.#globals)
  }

  #targetIndex(): number {
    const { target } = this.#options
    if (this.#sections.length === 0) {
      throw new SwarmError('INVALID_ARGUMENT', 'Dockerfile: there is no FROM instruction')
    }
    if (target === undefined) return this.#sections.length - 1
    const index = this.#sections.findLastIndex(({ name }) => name === target.toLowerCase())
    if (index >= 0) return index
    const names = this.#sections.flatMap(({ name }) => name ?? [])
    const known = names.length === 0 ? 'no stage has a name' : `the stages are ${names.join(', ')}`
    throw new SwarmError('INVALID_ARGUMENT', `Dockerfile: no stage is named "${target}"; ${known}`)
  }

  #stage(index: number): Stage {
    const known = this.#stages.get(index)
    if (known !== undefined) return known
    const { name, from, body } = this.#sections[index] as Section
    const { base, platform } = this.#resolveBase(from, index)
    const inherited = this.#stateOf(base)
    const { OnBuild, ...settings } = inherited.settings
    const triggers = (OnBuild ?? []).map((text) => parseTrigger(text, from.line))
    let state: StageState = { ...inherited, settings, hasOwnCommand: false }
    const steps = [...triggers, ...body].map((instruction): Step => {
      const scope = { variables: state.variables, ...this.#shared, line: instruction.line }
      try {
        state = this.#apply(state, instruction, scope)
        const step = { instruction, scope, settings: state.settings }
        return { ...step, inputs: this.#inputs(step, { index, platform }) }
      } catch (error) {
        // The step may need a variable of the base image. If not, the final plan reports the error.
        const mayBeValid = this.#isDraft && formatInstruction(instruction).includes('$')
        if (!mayBeValid || !isSwarmError(error, 'INVALID_ARGUMENT')) throw error
        return { instruction, scope, settings: state.settings, inputs: [] }
      }
    })
    const stage = { index, name, from, base, platform, steps, state }
    this.#stages.set(index, stage)
    return stage
  }

  #stateOf(base: Source): StageState {
    if (base.type === 'stage') return base.stage.state
    if (base.type === 'scratch') return initialState({ WorkingDir: '/' })
    const settings = this.#options.settingsOf?.(base.reference, base.platform)
    this.#isDraft ||= settings === undefined
    return initialState(settings ?? {})
  }

  #apply(state: StageState, instruction: Instruction, scope: Scope): StageState {
    if (instruction.keyword !== 'ARG') return nextState(state, instruction, scope)
    const variables = new Map(state.variables)
    this.#declareArgs(instruction, variables)
    return { ...state, variables }
  }

  #resolveBase(from: Instruction, index: number): Pick<Stage, 'base' | 'platform'> {
    const expand = (word: string): string => this.#expand(word, from, this.#globals)
    const [word = ''] = splitWords(from.rest)
    const reference = expand(word)
    if (reference === '') throw dockerfileError(from.line, `the base image ${word} is empty`)
    const requested = expand(from.flags.map((flag) => flagValue(flag, 'platform')).join(''))
    const platform = requested === '' ? this.#options.platform : parsePlatform(requested)
    if (reference === 'scratch') return { base: { type: 'scratch' }, platform }
    const stage = this.#earlierStage(reference, index)
    if (stage !== undefined) return { base: { type: 'stage', stage }, platform: stage.platform }
    return { base: { type: 'image', reference, platform }, platform }
  }

  #earlierStage(name: string, before: number): Stage | undefined {
    const index = this.#sections
      .slice(0, before)
      .findLastIndex((section) => section.name === name.toLowerCase())
    return index < 0 ? undefined : this.#stage(index)
  }

  #inputs({ instruction, scope, settings }: Omit<Step, 'inputs'>, position: Position): StepInput[] {
    return instruction.flags.flatMap((flag): StepInput[] => {
      const value = flagValue(flag, 'from') ?? flagValue(flag, 'mount')
      if (value === undefined) return []
      const text = expandWord(value, scope)
      const find = (name: string): Source => this.#source(name, instruction, position)
      if (flag.startsWith('--from')) return [{ source: find(text), mount: undefined }]
      const mount = parseMount(text, workingDirectoryOf(settings), instruction.line)
      if (mount === undefined) return []
      return [{ source: mount.from === undefined ? undefined : find(mount.from), mount }]
    })
  }

  #source(name: string, { line }: Instruction, current: Position): Source {
    if (name === '') throw dockerfileError(line, '"from" is empty; name a stage or an image')
    const isNumber = /^\d+$/.test(name)
    const stage =
      isNumber && Number(name) < current.index
        ? this.#stage(Number(name))
        : this.#earlierStage(name, current.index)
    if (stage !== undefined) return { type: 'stage', stage }
    if (isNumber || this.#sections.some((section) => section.name === name.toLowerCase())) {
      throw dockerfileError(line, `stage "${name}" must be defined before the stage that uses it`)
    }
    return { type: 'image', reference: name, platform: current.platform }
  }

  #declareArgs(instruction: Instruction, args: Map<string, string>): void {
    for (const [name, text] of splitWords(instruction.rest, this.#shared.escape).map(
      splitAssignment,
    )) {
      this.#declared.add(name)
      const value =
        this.#options.buildArgs.get(name) ??
        (text === undefined ? this.#globals.get(name) : this.#expand(text, instruction, args))
      if (value !== undefined) args.set(name, value)
    }
  }

  #expand(word: string, { line }: Instruction, variables: Variables): string {
    return expandWord(word, { variables, ...this.#shared, line })
  }
}

function parseFrom(from: Instruction): Section {
  const words = splitWords(from.rest)
  const isNamed = words.length === 3 && words[1]?.toUpperCase() === 'AS'
  const hasOtherFlags = from.flags.some((flag) => flagValue(flag, 'platform') === undefined)
  if ((words.length !== 1 && !isNamed) || hasOtherFlags) {
    throw dockerfileError(from.line, 'expected FROM [--platform=PLATFORM] IMAGE [AS NAME]')
  }
  const name = words[2]?.toLowerCase()
  if (name !== undefined && !/^[a-z][\w.-]*$/.test(name)) {
    const rule = 'must start with a letter, and contain only letters, digits, "-", "_" and "."'
    throw dockerfileError(from.line, `the stage name ${JSON.stringify(words[2])} ${rule}`)
  }
  return { name, from, body: [] }
}

function platformArgs(prefix: string, { os, architecture, variant }: Platform): [string, string][] {
  // Docker leaves out the variant of arm64, since v8 is the default.
  const shown = variant === undefined || variant === 'v8' ? {} : { variant }
  return [
    [`${prefix}PLATFORM`, formatPlatform({ os, architecture, ...shown })],
    [`${prefix}OS`, os],
    [`${prefix}ARCH`, architecture],
    [`${prefix}VARIANT`, shown.variant ?? ''],
  ]
}
