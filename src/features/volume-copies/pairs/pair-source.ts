/** Decides whether a primary's volumes may be copied, and whether they need to be. */
import { isDeepStrictEqual } from 'node:util'
import { preconditionError } from '../../../base/errors.ts'
import { includes } from '../../../store/specs/volume-version.ts'
import { startedVolumesOf, type Task } from '../../../store/tables/tasks.ts'
import { treeFingerprint } from '../../../volumes/scanning/tree-listing.ts'
import { VolumeScanner } from '../../../volumes/scanning/volume-scanner.ts'
import type { PairVolume } from '../methods.ts'
import { currentSummary, scanAndSummarise } from '../volume-summary.ts'
import type { PairComponents, PairData } from './pair-data.ts'

export class PairSource {
  readonly #components: PairComponents
  readonly #data: PairData
  readonly #turn: number
  /** The fingerprints at the last comparison, by volume. */
  readonly #fingerprints = new Map<string, string>()

  constructor(components: PairComponents, data: PairData) {
    this.#components = components
    this.#data = data
    this.#turn = data.local.turn
  }

  /** Records the volumes on which `task` has run in this turn. */
  async onRun(task: Task): Promise<void> {
    const data = this.#data
    await data.refresh('ensure')
    const isSameTurn = data.record?.turn === this.#turn
    const started = startedVolumesOf(task)
    const volumes = data.names.flatMap((name): PairVolume[] => {
      const known = data.recorded(name)
      // A task that started before format 4 has reported no versions.
      const version = started
        ? started.find((volume) => volume.name === name)?.version
        : data.versionOf(name)
      if (known !== undefined && (isSameTurn || includes(version ?? known.version, known.version)))
        return [known]
      return version === undefined ? [] : [{ name, version, hasFiles: data.hasFiles(name) }]
    })
    if (isSameTurn && isDeepStrictEqual(volumes, data.record.volumes)) return
    await data.save({ ...(isSameTurn && data.record), turn: this.#turn, volumes })
  }

  /** @throws FAILED_PRECONDITION unless the task has run on these very volumes in this turn */
  async assertIntact(): Promise<void> {
    const data = this.#data
    const { reports } = this.#components.volumes.identities
    await data.refresh('ensure')
    for (const name of data.names) {
      const isRecorded = data.record?.turn === this.#turn && data.recorded(name) !== undefined
      const loss = isRecorded ? data.lossOf(name) : undefined
      if (loss !== undefined) throw lossError(loss)
      if (!isRecorded || reports.get(name)?.state !== 'live')
        throw preconditionError(`the primary's task has not run on volume ${name} yet`)
    }
  }

  /**
   * The primary's own record cannot reveal that its whole disk was replaced or rolled back.
   * @throws FAILED_PRECONDITION unless the volume descends from the standby's copy
   */
  async assertNewer({ name, version: copied }: PairVolume): Promise<void> {
    const { volumes } = this.#components
    const own = await volumes.exclusively([name], () => volumes.identities.read(name))
    if (own === undefined) throw lossError(`does not have volume ${name}`)
    // A snapshot either seals a generation or starts the next one.
    const followsSnapshot = own.sealedAs !== undefined || !includes(copied, own.version)
    if (includes(own.version, copied) && followsSnapshot) return
    // An operator may have chosen other data. The standby then sets its copy aside.
    const claimed = this.#data.claimOf(name)?.version
    if (claimed && includes(own.version, claimed) && !includes(copied, claimed)) return
    throw lossError(`has an older or different version of volume ${name}`)
  }

  /** Compares a volume with a snapshot, without pausing its task or starting a generation. */
  async equals({ name, manifest }: PairVolume, signal: AbortSignal): Promise<boolean> {
    const { clock, volumes } = this.#components
    const volume = await volumes.find(name)
    if (volume === undefined) return false
    const { mountpoint: root } = volume
    const scanFile = volumes.copies.path(name, 'scan')
    const scanner = await VolumeScanner.open(clock, { root, scanFile })
    let summary = await currentSummary(scanner, volume, { signal })
    // A busy volume is recognised without reading its large files.
    const before = this.#fingerprints.get(name)
    const fingerprint = summary?.fingerprint ?? (await treeFingerprint(root))
    this.#fingerprints.set(name, fingerprint)
    if (before !== undefined && before !== fingerprint) return false
    summary ??= (await scanAndSummarise(scanner, volume, signal)).summary
    await scanner.save()
    return summary.manifest === manifest
  }
}

function lossError(loss: string): Error {
  return preconditionError(
    `the primary ${loss}, so copies have stopped; ` +
      'to continue from the last copy, run `skein task take-over --accept-stale` on the standby',
  )
}
