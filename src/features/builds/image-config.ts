/** Edits image configs for Buildah and for the finished image. Unknown fields are preserved. */
import { posix } from 'node:path'
import type { Platform } from '../../image/oci/platform.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import type { StageSettings } from './dockerfile/stages.ts'
import { splitAssignment } from './dockerfile/variables.ts'
import { encodeJson } from '../../base/json.ts'

interface HistoryStep {
  readonly created?: string | undefined
  readonly created_by?: string
  readonly comment?: string
  readonly empty_layer?: boolean
}

interface Config {
  readonly created?: string
  readonly variant?: string | undefined
  readonly config?: {
    readonly Labels?: Readonly<Record<string, string>> | null
    readonly Env?: readonly string[] | null
    readonly WorkingDir?: string | null
    readonly OnBuild?: readonly string[] | null
  } | null
  readonly rootfs: { readonly diff_ids?: readonly string[] | null }
  readonly history?: readonly HistoryStep[] | null
}

const NO_DATE = '1970-01-01T00:00:00Z'

/**
 * Returns the config of a base image in a form that Buildah accepts. Its cache needs a dated
 * history entry for each layer, which the image format does not require.
 */
export function withCompleteHistory(bytes: Uint8Array): Uint8Array {
  const config = decode(bytes)
  const layers = config.rootfs.diff_ids ?? []
  const recorded = Array.isArray(config.history) ? (config.history as readonly HistoryStep[]) : []
  const fits = recorded.filter((step) => step.empty_layer !== true).length === layers.length
  if (fits && recorded.every((step) => step.created !== undefined)) return bytes
  const steps = fits ? recorded : layers.map((): HistoryStep => ({}))
  const created = config.created ?? NO_DATE
  return encodeJson({ ...config, history: steps.map((step) => ({ created, ...step })) })
}

/**
 * Returns the config of the finished image. The labels and the platform are set here rather than by
 * Buildah, so that they do not affect the cache.
 */
export function finishConfig(
  bytes: Uint8Array,
  platform: Platform,
  labels: Readonly<Record<string, string>>,
): Uint8Array {
  const config = decode(bytes)
  return encodeJson({
    ...config,
    variant: undefined,
    ...platform,
    config: { ...config.config, Labels: { ...config.config?.Labels, ...labels } },
    rootfs: { ...config.rootfs, diff_ids: config.rootfs.diff_ids ?? [] },
    history: (config.history ?? []).map((step) => ({
      ...step,
      created_by: withoutCacheKeys(step.created_by ?? ''),
    })),
  })
}

/** Returns what a stage inherits from the image. */
export function stageSettings(bytes: Uint8Array): StageSettings {
  const { config } = decode(bytes)
  const assignments = (config?.Env ?? []).map(splitAssignment)
  return {
    env: new Map(assignments.map(([name, value = '']) => [name, value])),
    workingDirectory: posix.resolve('/', config?.WorkingDir ?? ''),
  }
}

/** Returns the instructions that ONBUILD has stored in an image. */
export function buildTriggers(bytes: Uint8Array): readonly string[] {
  return decode(bytes).config?.OnBuild ?? []
}

/** Returns the instruction that produced an image. */
export function lastInstruction(bytes: Uint8Array): string {
  const text = decode(bytes).history?.at(-1)?.created_by ?? ''
  return withoutCacheKeys(text).replace('/bin/sh -c #(nop) ', '').trim()
}

/** The config comes from Buildah or from the image store, which has validated it. */
function decode(bytes: Uint8Array): Config {
  return JSON.parse(Buffer.from(bytes).toString()) as Config
}
