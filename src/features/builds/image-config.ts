/** Edits image configs for Buildah and for the finished image. Unknown fields are preserved. */
import type { ImageSettings } from '../../image/interfaces.ts'
import type { Platform } from '../../image/oci/platform.ts'
import { formatInstruction } from './dockerfile/instructions.ts'
import type { Origins } from './dockerfile/rewrite.ts'
import { lineageOf, type Stage } from './dockerfile/stages.ts'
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
  readonly author?: string
  readonly config?: ImageSettings | null
  readonly rootfs: { readonly diff_ids?: readonly string[] | null }
  readonly history?: readonly HistoryStep[] | null
}

interface Result {
  readonly stage: Stage
  readonly origins: Origins
  readonly platform: Platform
  readonly labels: Readonly<Record<string, string>>
}

const NO_DATE = '1970-01-01T00:00:00Z'

/**
 * Returns the config of a base image in a form that Buildah accepts. Its cache needs a dated
 * history entry for each layer, which the image format does not require. The settings are left
 * out, or Buildah would run ONBUILD a second time and discard what steps write to a VOLUME.
 * A numeric user and group save it three lookups in each RUN step, each in a process of its own.
 */
export function configForBuildah(bytes: Uint8Array): Uint8Array {
  const config = decode(bytes)
  const layers = config.rootfs.diff_ids ?? []
  const recorded = Array.isArray(config.history) ? (config.history as readonly HistoryStep[]) : []
  const fits = recorded.filter((step) => step.empty_layer !== true).length === layers.length
  const steps = fits ? recorded : layers.map((): HistoryStep => ({}))
  const created = config.created ?? NO_DATE
  const history = steps.map((step) => ({ created, ...step }))
  return encodeJson({ ...config, config: { User: '0:0' }, container_config: undefined, history })
}

/** Returns the config of the finished image, with the settings and the history of the plan. */
export function finishConfig(bytes: Uint8Array, result: Result): Uint8Array {
  const config = decode(bytes)
  const { settings, author = config.author } = result.stage.state
  return encodeJson({
    ...config,
    container_config: undefined,
    variant: undefined,
    ...result.platform,
    author,
    config: { ...settings, Labels: { ...settings.Labels, ...result.labels } },
    rootfs: { ...config.rootfs, diff_ids: config.rootfs.diff_ids ?? [] },
    history: restoreHistory(config, result),
  })
}

/** Replaces Buildah's entries, one for each rewritten instruction, with the user's steps. */
function restoreHistory(config: Config, { stage, origins }: Result): HistoryStep[] {
  const inherited = [...(config.history ?? [])]
  const restored: HistoryStep[] = []
  for (const current of lineageOf(stage).toReversed()) {
    const indexes = origins.get(current) ?? []
    const entries = inherited.splice(inherited.length - indexes.length)
    const steps = current.steps.flatMap(({ instruction }, index): HistoryStep[] => {
      const created = entries[indexes.findIndex((other) => other >= index)]?.created
      const step = {
        created: created ?? config.created,
        created_by: formatInstruction(instruction),
      }
      const layers = entries.filter((entry, at) => indexes[at] === index && !entry.empty_layer)
      return layers.length > 0 ? layers.map(() => step) : [{ ...step, empty_layer: true }]
    })
    restored.unshift(...steps)
  }
  return [...inherited, ...restored]
}

export function imageSettings(bytes: Uint8Array): ImageSettings {
  return decode(bytes).config ?? {}
}

/** Returns the instruction that produced an image. */
export function lastInstruction(bytes: Uint8Array): string {
  const text = decode(bytes).history?.at(-1)?.created_by ?? ''
  return text.replace('/bin/sh -c #(nop) ', '').trim()
}

/** The config comes from Buildah or from the image store, which has validated it. */
function decode(bytes: Uint8Array): Config {
  return JSON.parse(Buffer.from(bytes).toString()) as Config
}
