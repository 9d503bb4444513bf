/** Finds the stages of a Dockerfile that a build needs, and the images that they refer to. */
import { posix } from 'node:path'
import { SwarmError } from '../../../base/errors.ts'
import { formatPlatform, parsePlatform, type Platform } from '../../../image/oci/platform.ts'
import { dockerfileError, flagValue, splitWords } from './instructions.ts'
import type { Dockerfile, Instruction } from './instructions.ts'
import { parseMount, type Mount } from './mounts.ts'
import { expandWord, splitAssignment, type Variables } from './variables.ts'

/** The origin of a stage's files, or of those that a step copies or mounts. */
export type Source =
  | { readonly type: 'scratch' }
  | { readonly type: 'stage'; readonly stage: Stage }
  | { readonly type: 'image'; readonly reference: string; readonly platform: Platform }

/** A `--from` or `--mount` flag. */
export interface StepInput {
  readonly flag: string
  /** Undefined if the flag names neither a stage nor an image. */
  readonly source: Source | undefined
  /** The options of a mount, with variables expanded. Undefined for `--from`. */
  readonly mount: Mount | undefined
}

export interface Step {
  readonly instruction: Instruction
  readonly inputs: readonly StepInput[]
  /** The build arguments that the stage has declared so far. */
  readonly args: Variables
}

export interface Stage {
  readonly index: number
  /** In lower case. */
  readonly name: string | undefined
  readonly from: Instruction
  readonly base: Source
  /** The platform of the programs that RUN steps start. */
  readonly platform: Platform
  readonly steps: readonly Step[]
}

export interface BuildPlan {
  /** The platform to build for. */
  readonly platform: Platform
  /** The platform of this node. */
  readonly host: Platform
  readonly escape: string
  /** The ARG instructions before the first stage. */
  readonly preamble: readonly Instruction[]
  /** The target stage comes last, and every stage comes after those that it depends on. */
  readonly stages: readonly Stage[]
  /** The build arguments, together with the predefined ones such as TARGETARCH. */
  readonly args: Variables
}

/** The settings that a stage inherits from its base. */
export interface StageSettings {
  readonly env: Variables
  readonly workingDirectory: string
}

const NO_SETTINGS: StageSettings = { env: new Map(), workingDirectory: '/' }

interface PlanOptions {
  readonly target: string | undefined
  readonly buildArgs: Variables
  readonly platform: Platform
  readonly host: Platform
  /** The settings of the base images. Without them, the paths of mounts may be wrong. */
  readonly settingsOf?: (reference: string, platform: Platform) => StageSettings | undefined
}

/** The position of a step, and the settings that apply to it. */
interface StepScope extends Pick<Stage, 'index' | 'platform'> {
  readonly variables: Variables
  readonly workingDirectory: string
}

/** The instructions of a stage, before their variables are expanded. */
interface Section {
  readonly name: string | undefined
  readonly from: Instruction
  readonly body: Instruction[]
}

/** @throws INVALID_ARGUMENT */
export function planBuild(dockerfile: Dockerfile, options: PlanOptions): BuildPlan {
  return new Planner(dockerfile, options).plan()
}

/** Returns every source of a stage, with the instruction that names it. */
export function sourcesOf(stage: Stage): { source: Source; instruction: Instruction }[] {
  const ofSteps = stage.steps.flatMap(({ instruction, inputs }) =>
    inputs.flatMap(({ source }) => (source === undefined ? [] : [{ source, instruction }])),
  )
  return [{ source: stage.base, instruction: stage.from }, ...ofSteps]
}

/** Whether an ADD may fetch a URL, whose content can change while the Dockerfile stays the same. */
export function mayDownload(instructions: readonly Instruction[]): boolean {
  return instructions.some(({ keyword, rest }) => keyword === 'ADD' && /[$:]/.test(rest))
}

class Planner {
  readonly #escape: string
  readonly #options: PlanOptions
  readonly #preamble: Instruction[] = []
  readonly #sections: Section[] = []
  /** The variables that FROM can use. */
  readonly #globals: Map<string, string>
  readonly #args: Variables
  /** The stages that have been needed so far, each with its final settings, by index. */
  readonly #stages = new Map<number, StageSettings & { readonly stage: Stage }>()

  constructor({ escape, instructions }: Dockerfile, options: PlanOptions) {
    this.#escape = escape
    this.#options = options
    this.#globals = new Map([
      ...platformArgs('BUILD', options.host),
      ...platformArgs('TARGET', options.platform),
    ])
    this.#args = new Map([...this.#globals, ...options.buildArgs])
    for (const instruction of instructions) this.#add(instruction)
  }

  plan(): BuildPlan {
    this.#stage(this.#targetIndex())
    const stages = [...this.#stages.values()].map(({ stage }) => stage)
    stages.sort((a, b) => a.index - b.index)
    const { platform, host } = this.#options
    return {
      platform,
      host,
      escape: this.#escape,
      preamble: this.#preamble,
      stages,
      args: this.#args,
    }
  }

  #add(instruction: Instruction): void {
    const { keyword, line } = instruction
    const section = this.#sections.at(-1)
    if (keyword === 'FROM') this.#sections.push(parseFrom(instruction))
    else if (section !== undefined) section.body.push(instruction)
    else if (keyword !== 'ARG') throw dockerfileError(line, `${keyword} must come after FROM`)
    else {
      this.#preamble.push(instruction)
      this.#declareArgs(instruction, this.#globals, this.#globals)
    }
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
    if (known !== undefined) return known.stage
    const { name, from, body } = this.#sections[index] as Section
    const { base, platform } = this.#resolveBase(from, index)
    const inherited = this.#settingsOf(base) ?? NO_SETTINGS
    const env = new Map(inherited.env)
    let { workingDirectory } = inherited
    const args = new Map<string, string>()
    const steps = body.map((instruction): Step => {
      const variables = new Map([...args, ...env])
      if (instruction.keyword === 'ARG') this.#declareArgs(instruction, args, variables)
      if (instruction.keyword === 'ENV') this.#declareEnv(instruction, env, variables)
      if (instruction.keyword === 'WORKDIR') {
        const path = this.#preview(instruction.rest, instruction, variables)
        workingDirectory = posix.resolve(workingDirectory, path)
      }
      const inputs = this.#inputs(instruction, { index, platform, variables, workingDirectory })
      return { instruction, inputs, args: new Map(args) }
    })
    const stage = { index, name, from, base, platform, steps }
    this.#stages.set(index, { stage, env, workingDirectory })
    return stage
  }

  #settingsOf(base: Source): StageSettings | undefined {
    if (base.type === 'image') return this.#options.settingsOf?.(base.reference, base.platform)
    return base.type === 'stage' ? this.#stages.get(base.stage.index) : undefined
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

  #inputs(instruction: Instruction, scope: StepScope): StepInput[] {
    return instruction.flags.flatMap((flag) => {
      const value = flagValue(flag, 'from') ?? flagValue(flag, 'mount')
      if (value === undefined) return []
      const text = this.#expand(value, instruction, scope.variables)
      const mount = flag.startsWith('--mount')
        ? parseMount(text, scope.workingDirectory, instruction.line)
        : undefined
      const name = mount === undefined ? text : mount.get('from')
      const source = name === undefined ? undefined : this.#source(name, instruction, scope)
      return [{ flag, source, mount }]
    })
  }

  #source(name: string, { line }: Instruction, current: Pick<Stage, 'index' | 'platform'>): Source {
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

  #declareArgs(instruction: Instruction, args: Map<string, string>, variables: Variables): void {
    for (const word of splitWords(instruction.rest)) {
      const [name, text] = splitAssignment(word)
      const fallback =
        text === undefined ? this.#globals.get(name) : this.#preview(text, instruction, variables)
      const value = this.#args.get(name) ?? fallback
      if (value !== undefined) args.set(name, value)
    }
  }

  #declareEnv(instruction: Instruction, env: Map<string, string>, variables: Variables): void {
    const words = splitWords(instruction.rest)
    const [first = '', ...others] = words
    if (!first.includes('=') && others.length === 0) {
      throw dockerfileError(instruction.line, 'expected ENV NAME=VALUE')
    }
    const assignments = first.includes('=') ? words : [`${first}=${others.join(' ')}`]
    for (const [name, text = ''] of assignments.map(splitAssignment)) {
      env.set(name, this.#preview(text, instruction, variables))
    }
  }

  /**
   * Expands a value that Buildah expands for itself. Text that needs a substitution unknown to
   * Skein is returned as it is, because the installed Buildah may support it.
   */
  #preview(text: string, instruction: Instruction, variables: Variables): string {
    return /\$\{\w+[#%/]/.test(text) ? text : this.#expand(text, instruction, variables)
  }

  #expand(word: string, { line }: Instruction, variables: Variables): string {
    return expandWord(word, { variables, escape: this.#escape, line })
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
