/** Downloads, verifies and plans the smallest bundle of an edition that this site can use. */
import { join } from 'node:path'
import { CommandError } from '../../../base/command-error.ts'
import { errorText } from '../../../base/errors.ts'
import { totalBytes } from '../../../base/numbers.ts'
import { copyVariables } from '../../../compose/variable-files.ts'
import { sizeText } from '../../../formats/size-text.ts'
import type { Channel } from '../../../store/tables/channels.ts'
import { checkImages } from '../file/import-images.ts'
import { bundleName, openBundle } from '../manifest.ts'
import { PlanError, planBundle, verifyBundle, warnAboutLeftovers } from '../plan.ts'
import type { BundlePlan, VerifiedBundle } from '../plan.ts'
import { entriesOf, fileName, partsOf, type Edition, type Entry } from './channel-index.ts'
import { deleteExcept, downloadParts } from './download.ts'
import type { Session } from './session.ts'
import { mountWarnings } from '../../../stack/mounts/mount-warnings.ts'
import { isOutage, isRejection } from '../../../stack/request-errors.ts'
import { Setback } from './setback.ts'
import { settingsOf } from './settings.ts'
import type { Source } from './source.ts'

interface Options {
  /** The channel as it was when the check began. */
  readonly channel: Channel
  readonly source: Source
  readonly edition: Edition
  readonly signal: AbortSignal
}

export class Fetch {
  readonly channel: Channel
  readonly edition: Edition
  hasDownloaded = false
  readonly #session: Session
  readonly #options: Options

  constructor(session: Session, options: Options) {
    this.channel = options.channel
    this.edition = options.edition
    this.#session = session
    this.#options = options
  }

  /** @throws Setback, or an error that the site has caused */
  async plan(): Promise<BundlePlan> {
    const { name, applied, components, context } = this.#session
    const { full, deltas } = this.edition
    const files = entriesOf(this.edition).flatMap((entry) => partsOf(name, entry))
    await deleteExcept(components.directory, (file) => files.some((part) => part.name === file))
    const held = [applied?.digest, ...this.channel.status.failed]
    const usable = deltas
      .filter(({ digest, bases }) => [digest, ...bases].some((base) => held.includes(base)))
      .toSorted((a, b) => this.#sizeOf(a) - this.#sizeOf(b))
    for (const delta of usable.filter((entry) => this.#isAcceptable(entry))) {
      try {
        return await this.#planDelta(delta)
      } catch (error) {
        const isUnusable = error instanceof Setback && ['missing', 'refused'].includes(error.kind)
        if (!isUnusable) throw error
        context.warn(`The full bundle is used instead of the delta: ${error.message}`)
      }
    }
    if (this.#isAcceptable(full)) return await this.#planVerified(await this.#verified(full))
    throw new Setback(
      'refused',
      `it is not newer than version ${applied?.version}, which is applied`,
    )
  }

  #isAcceptable({ version, digest }: Entry): boolean {
    const { applied } = this.#session
    return applied === undefined || version > applied.version || digest === applied.digest
  }

  #sizeOf(entry: Entry): number {
    return totalBytes(partsOf(this.#session.name, entry))
  }

  async #planDelta(entry: Entry): Promise<BundlePlan> {
    const verified = await this.#verified(entry)
    const { file, manifest } = verified.bundle
    const { content, base } = manifest
    const { client } = this.#session.context
    await checkImages({ client, file, content }, { base: base && bundleName(base) }).catch(refuse)
    return await this.#planVerified(verified)
  }

  /** If a resumed download is damaged, the earlier bytes may be to blame, so it starts again. */
  async #verified(entry: Entry): Promise<VerifiedBundle> {
    const { name, components } = this.#session
    const [sizeBytes, limitBytes] = [this.#sizeOf(entry), this.channel.spec.MaxSizeBytes]
    if (sizeBytes > limitBytes) {
      const excess = `it has ${sizeText(sizeBytes)}, and --max-size is ${sizeText(limitBytes)}`
      throw new Setback('refused', excess)
    }
    for (let attempt = 1; ; attempt++) {
      let isResumed = false
      try {
        isResumed = await this.#download(entry)
        return await this.#verify(entry)
      } catch (error) {
        if (!(error instanceof Setback) || error.kind !== 'refused') throw error
        await deleteExcept(components.directory, (file) => !file.startsWith(fileName(name, entry)))
        if (!isResumed || attempt > 1) throw error
      }
    }
  }

  #download(entry: Entry): Promise<boolean> {
    const session = this.#session
    const kind = entry === this.edition.full ? 'version' : 'the delta for version'
    const progress = {
      status: `Downloading ${kind} ${entry.version}`,
      totalBytes: this.#sizeOf(entry),
    }
    this.hasDownloaded = true
    session.progress = progress
    return downloadParts(partsOf(session.name, entry), {
      ...this.#options,
      directory: session.components.directory,
      diskSpace: session.components.diskSpace,
      onProgress: (doneBytes) => void (session.progress = { ...progress, doneBytes }),
    })
  }

  async #verify(entry: Entry): Promise<VerifiedBundle> {
    const session = this.#session
    const { directory } = session.components
    try {
      const bundle = await openBundle(join(directory, fileName(session.name, entry)))
      if (bundle.digest !== entry.digest || bundle.manifest.name !== session.name)
        throw new CommandError(
          `the file is ${bundleName(bundle.manifest)}, which the index does not list`,
        )
      return await verifyBundle(session.context, bundle, {
        Root: settingsOf(this.channel).root,
        signal: this.#options.signal,
        onProgress: (progress) => void (session.progress = progress),
      })
    } catch (error) {
      this.#options.signal.throwIfAborted()
      // Any other error may come from the file, which would block its version if it were kept.
      if (isOutage(error)) throw error
      const reason = errorText(error)
        .replaceAll(`${directory}/`, '')
        .replace(/; copy it again from the original|\. To go back on purpose.*/, '')
      throw new Setback('refused', reason)
    }
  }

  async #planVerified(verified: VerifiedBundle): Promise<BundlePlan> {
    const { context, store } = this.#session
    const { Prune: prune, TimeoutMs, SkipRelease: skipsRelease } = this.channel.spec
    const { variables, hasEnvFile, secrets } = settingsOf(this.channel).site
    const contents = Object.entries(secrets).map(
      ([key, data]) => [key, Buffer.from(data, 'base64')] as const,
    )
    const site = {
      variables: copyVariables(variables),
      hasEnvFile,
      directory: undefined,
      secretFiles: new Map<string, string>(),
      storedSecrets: new Map(contents),
      secrets: new Set(store.list('secrets').map(({ spec }) => spec.Name)),
    }
    try {
      const settings = { Waits: 'all', TimeoutMs, Unattended: true } as const
      const request = { verified, site, prune, skipsRelease, settings }
      const plan = await planBundle(context, request)
      for (const warning of plan.prediction.Warnings) context.warn(warning)
      warnAboutLeftovers(context, plan)
      const { warnings } = await mountWarnings(context, plan.stackPlan, { proceeds: true })
      for (const warning of warnings) context.warn(warning)
      return plan
    } catch (error) {
      if (!(error instanceof PlanError)) throw error
      throw new Setback(error.lacksBase ? 'refused' : 'postponed', error.problems.join('\n'))
    }
  }
}

function refuse(error: unknown): never {
  throw isRejection(error) ? new Setback('refused', error.message) : error
}
