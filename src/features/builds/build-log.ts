/** Translates Buildah's output and errors back to the Dockerfile that the user wrote. */
import { SwarmError } from '../../base/errors.ts'
import { formatPlatform } from '../../image/oci/platform.ts'
import type { BaseImage } from './base-images.ts'
import { diskFull } from './disk-guard.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import { formatInstruction, type Instruction } from './dockerfile/instructions.ts'
import type { BuildPlan, Source, Stage } from './dockerfile/stages.ts'

interface LogComponents {
  readonly plan: BuildPlan
  readonly bases: ReadonlyMap<Source, BaseImage>
  readonly onOutput: (text: string) => void
  readonly onCacheHit: (id: string) => void
}

/** For example `[1/2] STEP 3/5: RUN make`. A build with one stage has no brackets. */
const STEP = /^(?:\[(\d+)\/\d+\] )?STEP (\d+)(?:\/\d+)?: (?=[A-Z]{3,} )/
/** Buildah expands the variables of a step before it announces the step. */
const UNRESOLVED_STEP = /^resolving step \{.* EndLine:\d+[^}]*\}: (.*)/s
const CACHE_HIT = /^--> Using cache ([0-9a-f]{64})$/m
/** The exit code of a process that SIGKILL ended. */
const KILLED = '137'
/** How programs report the limit on the size of files, which `DiskGuard` determines. */
const FILE_LIMIT = /file too large|file size limit exceeded|runtime: exit status 153$/i

export class BuildLog {
  readonly #components: LogComponents
  #current: { readonly stage: Stage; readonly instruction: Instruction } | undefined
  /** The last step that Buildah announced. A stage's FROM has the number 1. */
  #position: { readonly stage: Stage; readonly number: number } | undefined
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
    onOutput(step === null ? line : this.#beginStep(step, line))
  }

  /** Returns the line to print. */
  #beginStep([prefix, stageNumber = '1', stepNumber]: RegExpExecArray, line: string): string {
    const stage = this.#components.plan.stages[Number(stageNumber) - 1]
    const number = Number(stepNumber)
    const previous = this.#position
    // The line may be the output of a RUN step that looks like Buildah's.
    if (stage === undefined || (stage === previous?.stage && number <= previous.number)) return line
    this.#position = { stage, number }
    this.#hasFormatError = false
    this.#wasKilled = false
    this.#hasReachedFileLimit = false
    const instruction = number === 1 ? stage.from : stage.steps[number - 2]?.instruction
    const text = this.#restore(line.slice(prefix.length))
    // Buildah inserts steps of its own, such as those of ONBUILD, which shift the numbers.
    const isKnown = instruction !== undefined && (number === 1 || announces(text, instruction))
    this.#current = isKnown ? { stage, instruction } : undefined
    const hasImage = number === 1 && stage.base.type === 'image'
    return prefix + (isKnown && !hasImage ? `${formatInstruction(instruction)}\n` : text)
  }

  /** Rewords Buildah's error to name the line, and the likely cause if there is one. */
  explain(error: SwarmError): SwarmError {
    if (this.#hasReachedFileLimit || FILE_LIMIT.test(error.message)) return diskFull()
    const message = this.#restore(error.message)
    const [, unresolved] = UNRESOLVED_STEP.exec(message) ?? []
    const instruction =
      unresolved === undefined ? this.#current?.instruction : this.#nextInstruction()
    if (instruction === undefined)
      return new SwarmError(error.code, `build: ${withoutPaths(message)}`)
    const reason =
      unresolved ??
      this.#exitReason(message) ??
      withoutPaths(message).replace(/^building at STEP ".*?": /s, '')
    const step = `Dockerfile line ${instruction.line}: ${formatInstruction(instruction)}`
    return new SwarmError(error.code, `${step}: ${reason}`)
  }

  #nextInstruction(): Instruction | undefined {
    if (this.#current === undefined || this.#position === undefined) return undefined
    return this.#position.stage.steps[this.#position.number - 1]?.instruction
  }

  #exitReason(message: string): string | undefined {
    const [, reported] = /while running runtime: exit status (\d+)$/.exec(message) ?? []
    const code = this.#wasKilled ? KILLED : reported
    if (code === undefined || this.#current === undefined) return undefined
    return `exit code ${code}${this.#likelyCause(this.#current.stage, code)}`
  }

  #likelyCause(stage: Stage, exitCode: string): string {
    if (exitCode === KILLED) return '; the step was killed, probably because it ran out of memory'
    if (!this.#hasFormatError) return ''
    const platform = this.#components.bases.get(rootOf(stage).base)?.platform ?? stage.platform
    if (platform.architecture === this.#components.plan.host.architecture) return ''
    return (
      `; this node cannot run ${formatPlatform(platform)} programs. Install an emulator ` +
      '(apt install qemu-user-static), or cross-compile in a stage that starts with ' +
      'FROM --platform=$BUILDPLATFORM'
    )
  }

  #restore(text: string): string {
    let restored = withoutCacheKeys(text).replace(/ AS stage-\d+$/m, '')
    for (const { id, reference } of this.#components.bases.values()) {
      restored = restored.replaceAll(id, () => reference)
    }
    return restored
  }
}

/** Buildah follows an instruction with the start of each here-document, in parentheses. */
function announces(text: string, { rest, hereDocuments }: Instruction): boolean {
  return text.trimEnd().endsWith(rest) || (hereDocuments.length > 0 && text.includes(`${rest} (`))
}

/** Removes the paths of the build's temporary files, which mean nothing to the user. */
function withoutPaths(message: string): string {
  return message
    .replace(/^parsing main Dockerfile: \/.*?\/Dockerfile: /, 'invalid Dockerfile: ')
    .replace(/under "\/.*?": .*?copier: /, 'in the context: ')
}

function rootOf(stage: Stage): Stage {
  return stage.base.type === 'stage' ? rootOf(stage.base.stage) : stage
}
