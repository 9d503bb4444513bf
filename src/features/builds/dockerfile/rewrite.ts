/**
 * Writes the Dockerfile that Buildah runs. It has only the stages that the build needs, and only
 * the steps that change files, with their variables expanded. It has no ENV, USER or WORKDIR,
 * because Buildah would commit an image for each. The image's settings come from the plan.
 */
import { setImmediate } from 'node:timers/promises'
import { cacheKey } from './cache-keys.ts'
import { downloads, rewriteCopy, rewriteWorkdir } from './copy-steps.ts'
import { wrapLine } from './instructions.ts'
import { rewriteRun } from './run-steps.ts'
import type { BuildPlan, Stage, Step } from './stages.ts'
import type { StepFiles } from './step-files.ts'

/**
 * For each instruction after FROM, the index of the user's step that it belongs to. The stages are
 * in Buildah's order, and a name stands for one that only serves `--exclude`.
 */
export type Origins = ReadonlyMap<Stage | string, readonly number[]>

export interface Rewritten {
  readonly text: string
  readonly origins: Origins
  readonly files: StepFiles
  readonly hasDownloads: boolean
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
  #hasDownloads = false

  constructor(plan: BuildPlan, files: StepFiles, buildId: string) {
    this.#plan = plan
    this.#files = files
    this.#buildId = buildId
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
    return { text, origins, files: this.#files, hasDownloads: this.#hasDownloads }
  }

  async #writeStage(stage: Stage): Promise<number[]> {
    const name = this.#files.nameOf({ type: 'stage', stage })
    this.#lines.push(`FROM ${this.#files.nameOf(stage.base)} AS ${name}`)
    const origins: number[] = []
    for (const [index, step] of stage.steps.entries()) {
      // A step may need no I/O, and there can be thousands of them.
      await setImmediate()
      for (const text of await this.#rewriteStep(step)) {
        this.#lines.push(wrapLine(text, step.instruction.line))
        origins.push(index)
      }
    }
    // Buildah would add a layer to an empty stage. The key gives new settings a new creation time.
    if (origins.length === 0) {
      const isTarget = stage === this.#plan.stages.at(-1)
      this.#lines.push(`LABEL settings=${isTarget ? cacheKey(stage.state.settings) : 'none'}`)
      origins.push(stage.steps.length - 1)
    }
    return origins
  }

  async #rewriteStep(step: Step): Promise<string[]> {
    const { keyword } = step.instruction
    if (keyword === 'RUN') return [await rewriteRun(step, this.#files, () => this.#stageKey())]
    if (keyword === 'WORKDIR') return rewriteWorkdir(step, this.#files)
    this.#hasDownloads ||= downloads(step)
    return keyword === 'ADD' || keyword === 'COPY' ? await rewriteCopy(step, this.#files) : []
  }

  /** The files of a stage are not known yet, so the key covers all that can affect them. */
  async #stageKey(): Promise<string> {
    const context = await this.#files.context.hash('.')
    return cacheKey([this.#lines, this.#hasDownloads ? this.#buildId : '', context])
  }
}
