/**
 * Writes the Dockerfile that Buildah runs. It has only the stages that the build needs, and only
 * the steps that change files, with their variables expanded. Each RUN is preceded by the ENV, USER
 * and WORKDIR that it needs. Those do not reach the image, whose settings come from the plan.
 */
import { setImmediate } from 'node:timers/promises'
import { cacheKey } from './cache-keys.ts'
import { downloads, rewriteCopy, rewriteWorkdir } from './copy-steps.ts'
import { wrapLine } from './instructions.ts'
import { rewriteRun } from './run-steps.ts'
import { initialState, workingDirectoryOf } from './stage-state.ts'
import type { BuildPlan, Stage, Step } from './stages.ts'
import type { StepFiles } from './step-files.ts'
import { quoteWord, type Variables } from './variables.ts'

/** A Dockerfile cannot spell a line break in a value, so Buildah gets one as this argument. */
const NEWLINE = 'SKEIN_NEWLINE'

/**
 * For each instruction after FROM, the index of the user's step that it belongs to. The stages are
 * in Buildah's order, and a name stands for one that only serves `--exclude`.
 */
export type Origins = ReadonlyMap<Stage | string, readonly number[]>

export interface Rewritten {
  readonly text: string
  readonly origins: Origins
  readonly files: StepFiles
  /** The build arguments for Buildah. They include the unused ones, for it to warn about. */
  readonly args: Variables
  readonly hasDownloads: boolean
}

/** The settings that Buildah has been given. */
interface Process {
  readonly variables: Variables
  readonly user: string
  readonly directory: string
}

/** `buildId` differs for every build. @throws INVALID_ARGUMENT */
export function rewriteDockerfile(
  plan: BuildPlan,
  files: StepFiles,
  buildId: string,
): Promise<Rewritten> {
  return new Rewriter(plan, files, buildId).rewrite()
}

class Rewriter {
  readonly #plan: BuildPlan
  readonly #files: StepFiles
  readonly #buildId: string
  readonly #lines: string[] = []
  readonly #args: Map<string, string>
  readonly #processes = new Map<Stage, Process>()
  #hasDownloads = false

  constructor(plan: BuildPlan, files: StepFiles, buildId: string) {
    this.#plan = plan
    this.#files = files
    this.#buildId = buildId
    this.#args = new Map(plan.unusedArgs.map((name) => [name, '']))
  }

  async rewrite(): Promise<Rewritten> {
    const origins = new Map<Stage | string, readonly number[]>()
    for (const stage of this.#plan.stages) {
      const start = this.#lines.length
      const steps = await this.#writeStage(stage)
      const filters = [...this.#files.filters].filter(([name]) => !origins.has(name))
      this.#lines.splice(start, 0, ...filters.flatMap(([, lines]) => lines))
      for (const [name] of filters) origins.set(name, [])
      origins.set(stage, steps)
    }
    const text = `${this.#lines.join('\n')}\n`
    return { text, origins, files: this.#files, args: this.#args, hasDownloads: this.#hasDownloads }
  }

  async #writeStage(stage: Stage): Promise<number[]> {
    const name = this.#files.nameOf({ type: 'stage', stage })
    this.#lines.push(`FROM ${this.#files.nameOf(stage.base)} AS ${name}`)
    const origins: number[] = []
    for (const [index, step] of stage.steps.entries()) {
      // A step may need no I/O, and there can be thousands of them.
      await setImmediate()
      for (const text of await this.#rewriteStep(stage, step)) {
        this.#lines.push(wrapLine(text, step.instruction.line))
        origins.push(index)
      }
    }
    const last = stage.steps.length - 1
    const isTarget = stage === this.#plan.stages.at(-1)
    // This gives new settings a new creation time. Buildah would add a layer to an empty stage.
    if (origins.length === 0 || (isTarget && origins.at(-1) !== last)) {
      this.#lines.push(`LABEL settings=${isTarget ? cacheKey(stage.state.settings) : 'none'}`)
      origins.push(last)
    }
    return origins
  }

  async #rewriteStep(stage: Stage, step: Step): Promise<string[]> {
    const { instruction, scope, settings } = step
    if (instruction.keyword === 'RUN') {
      const [user, directory] = [settings.User ?? '', workingDirectoryOf(settings)]
      const run = await rewriteRun(step, this.#files, () => this.#stageKey())
      return [...this.#switchTo(stage, { variables: scope.variables, user, directory }), run]
    }
    if (!['ADD', 'COPY', 'WORKDIR'].includes(instruction.keyword)) return []
    this.#hasDownloads ||= downloads(step)
    const isWorkdir = instruction.keyword === 'WORKDIR'
    const copies = isWorkdir
      ? rewriteWorkdir(step, this.#files)
      : await rewriteCopy(step, this.#files)
    // Every step of Buildah would bring back a working directory that a RUN step has deleted.
    return copies.length === 0 ? [] : [...this.#switchTo(stage, { directory: '/' }), ...copies]
  }

  /** Returns the instructions that change Buildah's settings. */
  #switchTo(stage: Stage, changes: Partial<Process>): string[] {
    const before = this.#processOf(stage)
    const after = { ...before, ...changes }
    this.#processes.set(stage, after)
    const env = [...after.variables]
      .filter(([name, value]) => before.variables.get(name) !== value)
      .map((assignment) => assignment.map(quoteWord).join('='))
      .join(' ')
    if (env.includes('\n')) this.#args.set(NEWLINE, '\n')
    return [
      ...(env.includes('\n') ? [`ARG ${NEWLINE}`] : []),
      ...(env === '' ? [] : [`ENV ${env.replaceAll('\n', `\${${NEWLINE}}`)}`]),
      ...(after.user === before.user ? [] : [`USER ${quoteWord(after.user || '0')}`]),
      ...(after.directory === before.directory ? [] : [`WORKDIR ${quoteWord(after.directory)}`]),
    ]
  }

  #processOf(stage: Stage): Process {
    const known = this.#processes.get(stage)
    if (known !== undefined) return known
    if (stage.base.type === 'stage') return this.#processOf(stage.base.stage)
    // Buildah's copy of a base image has no settings.
    return { variables: initialState({}).variables, user: '', directory: '/' }
  }

  /** The files of a stage are not known yet, so the key covers all that can affect them. */
  async #stageKey(): Promise<string> {
    const context = await this.#files.context.hash('.')
    return cacheKey([this.#lines, this.#hasDownloads ? this.#buildId : '', context])
  }
}
