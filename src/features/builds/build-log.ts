/** Translates Buildah's output and errors back to the Dockerfile that the user wrote. */
import { SwarmError } from '../../base/errors.ts'
import { formatPlatform } from '../../image/oci/platform.ts'
import type { BaseImage } from './base-images.ts'
import { diskFull } from './disk-guard.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import { USE_DOCKER, formatInstruction } from './dockerfile/instructions.ts'
import type { Origins } from './dockerfile/rewrite.ts'
import { lineageOf, type BuildPlan, type Source, type Stage } from './dockerfile/stages.ts'

interface LogComponents {
  readonly plan: BuildPlan
  readonly origins: Origins
  readonly bases: ReadonlyMap<Source, BaseImage>
  readonly onOutput: (text: string) => void
  readonly onCacheHit: (id: string) => void
}

/** For example `[1/2] STEP 3/5: RUN make`. A build with one stage has no brackets. */
const STEP = /^(?:\[(\d+)\/\d+\] )?STEP (\d+)\/(\d+): (?=[A-Z]{3,} )/
/** How Buildah reports a pattern that matches nothing in a stage or an image. */
const NO_MATCH = /^checking (?:on )?sources? .*(?:[*?[].*no such file|no glob matches)|^no sources /
/** Buildah 1.28 reads the names that a pattern has matched as patterns again. */
const WILDCARD_IN_NAME = /copier: get: globs \[(.*)\] matched nothing/
const CACHE_HIT = /^--> Using cache ([0-9a-f]{64})$/m
/** The exit code of a process that SIGKILL ended. */
const KILLED = '137'
/** How programs report the limit on the size of files, which `DiskGuard` determines. */
const FILE_LIMIT = /file too large|file size limit exceeded|runtime: exit status 153$/i

export class BuildLog {
  readonly #components: LogComponents
  /** The last step that Buildah announced. A stage's FROM has the number 1. */
  #position: { readonly stage: Stage; readonly number: number } | undefined
  /** The index of the last of the user's steps that has been shown, or -1 for FROM. */
  #shown = -1
  /** Whether more of Buildah's steps will follow for the user's current one. */
  #isPartial = false
  #hasFormatError = false
  #wasKilled = false
  #hasReachedFileLimit = false

  constructor(components: LogComponents) {
    this.#components = components
  }

  write(line: string): void {
    const { onOutput, onCacheHit } = this.#components
    const [, cached] = CACHE_HIT.exec(line) ?? []
    if (cached !== undefined) onCacheHit(cached)
    this.#hasFormatError ||= /exec format error/i.test(line)
    // If a signal ends the step's main process, Buildah says so here and reports exit code 1.
    this.#wasKilled ||= line.startsWith('container exited on killed')
    this.#hasReachedFileLimit ||= FILE_LIMIT.test(line)
    const step = STEP.exec(line)
    if (step !== null && this.#maybeBeginStep(step)) return
    if (cached === undefined || !this.#isPartial) onOutput(withoutCacheKeys(line))
  }

  /** Shows the steps at the end of the current stage, which only change settings. */
  finishStage(): void {
    const stage = this.#position?.stage
    if (stage !== undefined) this.#showUpTo(stage, stage.steps.length - 1)
  }

  /** Returns false for output of a RUN step that only looks like Buildah's. */
  #maybeBeginStep([, stageNumber = '1', stepNumber, total]: RegExpExecArray): boolean {
    const stage = [...this.#components.origins.keys()][Number(stageNumber) - 1]
    if (typeof stage === 'string') {
      this.#isPartial = true
      return true
    }
    const origins = stage && this.#components.origins.get(stage)
    const number = Number(stepNumber)
    const previous = this.#position
    if (stage === undefined || origins?.length !== Number(total) - 1) return false
    if (stage === previous?.stage && number <= previous.number) return false
    if (stage !== previous?.stage) {
      this.finishStage()
      this.#show(stage, -1)
    }
    this.#showUpTo(stage, origins[number - 2] ?? -1)
    this.#position = { stage, number }
    this.#isPartial = origins[number - 1] === this.#shown
    this.#hasFormatError = false
    this.#wasKilled = false
    this.#hasReachedFileLimit = false
    return true
  }

  #showUpTo(stage: Stage, index: number): void {
    while (this.#shown < index) this.#show(stage, this.#shown + 1)
  }

  #show(stage: Stage, index: number): void {
    const { plan, onOutput } = this.#components
    const { stages } = plan
    const prefix = stages.length > 1 ? `[${stages.indexOf(stage) + 1}/${stages.length}] ` : ''
    const step = stage.steps[index]
    const text = step === undefined ? formatFrom(stage) : formatInstruction(step.instruction)
    this.#shown = index
    onOutput(`${prefix}STEP ${index + 2}/${stage.steps.length + 1}: ${text}\n`)
  }

  /** Rewords Buildah's error to name the line, and the likely cause if there is one. */
  explain(error: SwarmError): SwarmError {
    if (this.#hasReachedFileLimit || FILE_LIMIT.test(error.message)) return diskFull()
    const message = withoutPaths(this.#restore(error.message))
    const stage = this.#position?.stage
    if (stage === undefined) return new SwarmError(error.code, `build: ${message}`)
    const instruction = stage.steps[this.#shown]?.instruction ?? stage.from
    const step = `Dockerfile line ${instruction.line}: ${formatInstruction(instruction)}`
    return new SwarmError(error.code, `${step}: ${this.#reason(stage, message)}`)
  }

  #reason(stage: Stage, message: string): string {
    const [, reported] = /while running runtime: exit status (\d+)$/.exec(message) ?? []
    const code = this.#wasKilled ? KILLED : reported
    if (code !== undefined) return `exit code ${code}${this.#likelyCause(stage, code)}`
    const reason = message.replace(/^building at STEP ".*?": /s, '')
    const [, name] = WILDCARD_IN_NAME.exec(reason) ?? []
    if (name !== undefined) {
      return `Buildah cannot copy "${name}" by name; copy its whole directory, ${USE_DOCKER}`
    }
    if (!NO_MATCH.test(reason)) return reason
    return `Buildah needs a match for each pattern; remove the one that has none, ${USE_DOCKER}`
  }

  #likelyCause(stage: Stage, exitCode: string): string {
    if (exitCode === KILLED) return '; the step was killed, probably because it ran out of memory'
    if (!this.#hasFormatError) return ''
    const platform =
      this.#components.bases.get(lineageOf(stage)[0].base)?.platform ?? stage.platform
    if (platform.architecture === this.#components.plan.host.architecture) return ''
    return (
      `; this node cannot run ${formatPlatform(platform)} programs. Install an emulator ` +
      '(apt install qemu-user-static), or cross-compile in a stage that starts with ' +
      'FROM --platform=$BUILDPLATFORM'
    )
  }

  #restore(text: string): string {
    let restored = withoutCacheKeys(text)
    for (const { id, reference } of this.#components.bases.values()) {
      restored = restored.replaceAll(id, () => reference)
    }
    return restored
  }
}

/** Shows the name of a base image with its variables expanded. */
function formatFrom({ base, name, from }: Stage): string {
  if (base.type !== 'image') return formatInstruction(from)
  return `FROM ${base.reference}${name === undefined ? '' : ` AS ${name}`}`
}

/** Removes the paths of the build's temporary files, which mean nothing to the user. */
function withoutPaths(message: string): string {
  return message
    .replace(/^parsing main Dockerfile: \/.*?\/Dockerfile: /, 'invalid Dockerfile: ')
    .replace(/under "\/.*?": .*?copier: /, 'in the context: ')
}
