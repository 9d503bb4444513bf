/** Translates Buildah's output and errors back to the Dockerfile that the user wrote. */
import { SwarmError } from '../base/errors.ts'
import { formatPlatform } from '../image/oci/platform.ts'
import type { BaseImage } from './base-images.ts'
import { diskFull } from './disk-guard.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import { formatInstruction } from './dockerfile/instructions.ts'
import type { Instruction } from './dockerfile/instructions.ts'
import type { BuildPlan, Source, Stage } from './dockerfile/stages.ts'

interface LogComponents {
  readonly plan: BuildPlan
  readonly bases: ReadonlyMap<Source, BaseImage>
  readonly onOutput: (text: string) => void
  readonly onCacheHit: (id: string) => void
}

/** For example `[1/2] STEP 3/5: RUN make`. A build with one stage has no brackets. */
const STEP = /^(?:\[(\d+)\/\d+\] )?STEP (\d+)(?:\/\d+)?: (\w+)/
const CACHE_HIT = /^--> Using cache ([0-9a-f]{64})$/m
/** The exit code of a process that SIGKILL ended. */
const KILLED = '137'
/** How programs report the limit on the size of files, which `DiskGuard` determines. */
const FILE_LIMIT = /file too large|file size limit exceeded|runtime: exit status 153$/i

export class BuildLog {
  readonly #components: LogComponents
  #current: { readonly stage: Stage; readonly instruction: Instruction } | undefined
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
    // If a signal ends the step's first process, Buildah says so here and reports exit code 1.
    this.#wasKilled ||= line.startsWith('container exited on killed')
    this.#hasReachedFileLimit ||= FILE_LIMIT.test(line)
    const step = STEP.exec(line)
    if (step !== null) this.#beginStep(step)
    onOutput(step === null ? line : this.#restore(line))
  }

  #beginStep([, stageNumber = '1', stepNumber, keyword = '']: RegExpExecArray): void {
    this.#hasFormatError = false
    this.#wasKilled = false
    this.#hasReachedFileLimit = false
    const stage = this.#components.plan.stages[Number(stageNumber) - 1]
    const instruction =
      stepNumber === '1' ? stage?.from : stage?.steps[Number(stepNumber) - 2]?.instruction
    // Buildah inserts steps of its own, such as those of ONBUILD, which shift the numbers.
    const isKnown = stage !== undefined && instruction?.keyword === keyword.toUpperCase()
    this.#current = isKnown ? { stage, instruction } : undefined
  }

  /** Rewords Buildah's error to name the line, and the likely cause if there is one. */
  explain(error: SwarmError): SwarmError {
    if (this.#hasReachedFileLimit || FILE_LIMIT.test(error.message)) return diskFull()
    const message = this.#restore(error.message)
    if (this.#current === undefined) return new SwarmError(error.code, `build: ${message}`)
    const { stage, instruction } = this.#current
    const [, reported] = /while running runtime: exit status (\d+)$/.exec(message) ?? []
    const code = this.#wasKilled ? KILLED : reported
    const reason =
      code === undefined
        ? message
            .replace(/^building at STEP ".*?": /s, '')
            .replace(/under "\/.*?": copier: /, 'in the context: ')
        : `exit code ${code}${this.#likelyCause(stage, code)}`
    const step = `Dockerfile line ${instruction.line}: ${formatInstruction(instruction)}`
    return new SwarmError(error.code, `${step}: ${reason}`)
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

function rootOf(stage: Stage): Stage {
  return stage.base.type === 'stage' ? rootOf(stage.base.stage) : stage
}
