/** Puts the data that a standby has kept back in place of its copy (`task take-over --from`). */
import { defined } from '../../../base/assert.ts'
import type { Volume } from '../../../store/specs/local-volume.ts'
import type { VolumeStore } from '../../../volumes/volume-store.ts'
import { COMMON_COPY_LABEL, KEPT_LABEL, TAKEOVER_LABEL, takeoverOf } from './kept-labels.ts'
import type { PairData } from './pair-data.ts'

/** One copy sets all volumes aside in one step, so their times differ by less than this. */
const SAME_COPY_MS = 60_000

/**
 * The caller holds the pair's volumes exclusively. They are kept in turn, because nothing proves
 * that the primary still has their data.
 * @throws FAILED_PRECONDITION if a container uses one of the volumes
 */
export async function restoreKeptBranch(
  volumes: VolumeStore,
  data: PairData,
  keptName: string,
): Promise<void> {
  const branch = await volumesKeptWith(volumes, data, keptName)
  const commonMs = Date.parse(branch[0]?.labels?.[COMMON_COPY_LABEL] ?? '')
  await volumes.exclusively(
    branch.map(({ name }) => name),
    async () => {
      for (const kept of branch) await volumes.assertReplaceable(kept)
      await data.replaceData(commonMs, async () => {
        for (const kept of branch) {
          const { [KEPT_LABEL]: name = '', ...labels } = kept.labels ?? {}
          for (const key of [COMMON_COPY_LABEL, TAKEOVER_LABEL]) Reflect.deleteProperty(labels, key)
          await volumes.replacements.bringBack(kept, { name, labels }, KEPT_LABEL)
        }
      })
    },
  )
}

/** A volume without writes of its own may not have been kept, and then stays as it is. */
async function volumesKeptWith(
  volumes: VolumeStore,
  { names, keptAs }: PairData,
  keptName: string,
): Promise<Volume[]> {
  const all = (await Promise.all(keptAs.map((name) => volumes.find(name)))).flatMap((v) => v ?? [])
  const chosen = defined(
    all.find(({ name }) => name === keptName),
    'the kept volume',
  )
  const distanceMs = (volume: Volume): number =>
    volume === chosen ? -1 : Math.abs(Date.parse(volume.createdAt) - Date.parse(chosen.createdAt))
  // A board without a clock battery gives different takeovers the same time.
  const isFromOtherTakeover = (volume: Volume): boolean =>
    takeoverOf(volume) > 0 && takeoverOf(chosen) > 0 && takeoverOf(volume) !== takeoverOf(chosen)
  const near = all
    .filter((volume) => distanceMs(volume) < SAME_COPY_MS && !isFromOtherTakeover(volume))
    .toSorted((a, b) => distanceMs(a) - distanceMs(b))
  return names.flatMap((name) => near.find(({ labels }) => labels?.[KEPT_LABEL] === name) ?? [])
}
